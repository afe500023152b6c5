//! The storage of whole stores: durability, disk reads, expiry, formats and space.

mod cold_gets;
mod cold_reads;
mod disk_space;
mod expiry;
mod file_systems;
mod formats;
mod io_failures;
mod memory;
mod power;
mod volumes;

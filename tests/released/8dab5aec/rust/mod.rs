//! A program that uses the public items which `8dab5aec` added to those of `dee9144e`.

mod backup;
mod embedded;
mod functions;
mod program;
mod security;
mod types;

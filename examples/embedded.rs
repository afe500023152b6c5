//! A program with a store of its own on io_uring. It serves until it is killed.

fn main() -> Result<(), pinion::Error> {
    let store = pinion::Embedded::builder().io(pinion::Io::Uring).start()?;
    println!("ready listen={}", store.address());
    loop {
        std::thread::park();
    }
}

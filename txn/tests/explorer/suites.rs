//! The configurations that are explored in tests.

/// Two transactions, with every fault.
pub(crate) const TWO: &[&str] = &[
    "changes=1 loses doubles expires refreshes async,r0,w01 async,r1,w01,p1",
    "changes=1 loses doubles expires refreshes async,r0,w01 two,r1,w01,p1",
    "changes=1 loses doubles expires refreshes two,r0,w01 two,r1,w01,p1",
    "changes=1 loses doubles expires refreshes async,r01,w01 write,w0",
    "split changes=1 loses expires refreshes one,r0,w01 one,r1,w01",
    "split changes=1 loses expires refreshes one,r0,w01 async,r1,w01,p1",
    "split changes=1 loses expires refreshes one,r0,w01 two,r1,w01,p1",
    "split changes=1 loses doubles expires refreshes one,r01,w01 write,w0,c1",
    "changes=1 loses expires async,w0,c1 one,w1 ",
    "regions=1 changes=1 loses expires two,w0,c1,p1 write,w1",
    "changes=1 loses expires refreshes async,w0,c1 one,r1,d1",
    "split changes=1 loses refreshes one,w0,c1 one,r0,w1",
    "recent changes=1 loses expires refreshes async,r0,w01 one,r1,w1",
    "regions=1 parts changes=1 loses expires async,w01 read,r01",
];

/// Three transactions, with some faults.
pub(crate) const THREE: &[&str] = &[
    "changes=1 loses expires async,w01 write,w0 get,r0,after1",
    "regions=1 changes=1 loses expires two,w01 write,w0 get,r01",
    "changes=1 loses expires two,w01,p1 write,w0 get,r1,after1",
    "changes=1 expires async,w01 read,r01 get,r0",
    "regions=1 changes=1 expires two,w01 read,r01 get,r01",
    "changes=1 write,w0 write,w1,after0 read,r01",
    "changes=1 expires async,w0,c1 one,w1 read,r0",
    "expires refreshes async,r0,w01 two,r1,w01,p1 read,r01",
    "split expires refreshes one,r0,w01 async,r1,w01,p1 write,w0",
    "write,w0 write,w0,after0 read,r0,told1",
];

/// With safe points that rise and records that are removed.
pub(crate) const COLLECTING: &[&str] = &[
    "changes=1 loses expires collects=2 two,r0,w01 write,d0",
    "changes=1 loses expires collects=2 async,r0,w01 write,d0",
    "split changes=1 loses expires collects=1 two,w01 write,d0",
    "changes=1 loses collects=1 one,w0 write,w0",
    "changes=1 expires collects=1 async,w01 write,d0 read,r01",
    "collects=1 write,d0 write,w0 read,r0",
];

/// Scans, and refreshes of what was scanned.
pub(crate) const RANGES: &[&str] = &[
    "changes=1 loses expires async,w01 read,scan,r01",
    "split changes=1 loses expires two,w01 read,reverse,r01",
    "regions=1 parts expires async,w01 write,d0 read,scan,r01",
    "regions=1 parts expires two,w01,p1 one,w1 read,reverse,r01",
    "regions=1 changes=1 loses expires refreshes one,scan,r0,w1 two,w01",
    "regions=1 loses expires refreshes two,scan,r0,w1 write,w1 async,w0",
    "split expires refreshes one,scan,r01,w0 async,reverse,r01,w01,p1",
    "regions=1 collects=1 write,w0 write,d0,w1 read,scan,r01",
];

/// Conditions on values, and on when a key was changed.
pub(crate) const CONDITIONS: &[&str] = &[
    "changes=1 loses doubles expires async,w01,absent01 two,w01,absent01,p1",
    "split changes=1 loses expires one,w01,absent0 write,w0,c1,absent1",
    "changes=1 expires async,w01 write,w0,equals0 write,w0,equals0",
    "changes=1 expires write,w0 async,w1,c0,exists0 write,d0",
    "regions=1 changes=1 write,w0 write,w1,c0,equals0 one,w0",
    "changes=1 loses expires two,w01 write,w0,unchanged0",
    "collects=1 write,w0,unchanged0 write,w0 write,d0,after1",
    "changes=1 loses collects=1 one,w0,absent0 write,d0,exists0",
];

/// With an oracle that moves to another store.
pub(crate) const MOVING: &[&str] = &[
    "moves=1 changes=1 loses expires async,w01 read,r01",
    "moves=1 split expires refreshes one,r0,w01 two,r1,w01,p1",
    "moves=1 changes=1 write,w0 write,w1,after0 read,r01,told1",
    "moves=2 recent changes=1 one,w0 get,r0,told0",
    "moves=1 changes=1 expires collects=1 async,r0,w01 write,d0",
];

/// One-phase commits that are decided while earlier ones of their keys are in flight.
pub(crate) const FOLLOWING: &[&str] = &[
    "regions=1 changes=1 loses doubles one,w01 one,w0",
    "split changes=1 one,w01 write,d0 read,r01",
    "regions=1 changes=1 write,w0 write,w01 write,w0,equals0",
    "regions=1 changes=1 write,w0 one,w01 get,r01",
    "regions=1 refreshes one,w0 one,r1,w0 async,w01",
    "regions=1 collects=1 write,d0 write,w0,absent0 read,r0",
];

/// Pessimistic locks: kept, lost, asked for late, and in the way of writers that have none.
pub(crate) const LOCKING: &[&str] = &[
    "regions=1 repeats one,l0,a0 one,l0,a0",
    "regions=1 changes=1 loses lapses repeats one,l0,a0 one,l0,a0",
    "changes=1 lapses expires async,l01,each,a01 two,l01,each,a01,p1",
    "regions=1 repeats one,l01,each,a01 one,l01,a1",
    "async,l01,each,a01 two,l01,each,a01,p1",
    "changes=1 loses lapses expires async,l01,each,a0 write,w0",
    "split loses lapses one,l01,a01 one,l1,a1",
    "changes=1 repeats expires async,l0,a0,w1 write,w1",
    "changes=1 expires refreshes one,r1,l0,a0 two,w01",
    "lapses repeats expires quits one,r0,l0,a0 async,w01",
    "lapses expires refreshes async,l0,w01 async,r1,w01,p1",
    "regions=1 one,l0,a0 one,l0,a0 write,w0",
    "changes=1 lapses one,l01,again,a1 one,w0 one,w1,after1",
    "lapses one,r1,l0,a0 one,w0 two,w1",
    "split lapses expires one,scan,r01,l0,a0 two,w01",
    "regions=1 repeats collects=1 one,l0,a0 write,d0",
];

/// Additions that the store computes, with and without bounds.
pub(crate) const COMPUTING: &[&str] = &[
    "regions=1 changes=1 loses doubles one,a0 one,a0",
    "regions=1 changes=1 loses doubles quits one,a0,fits0 one,a0,fits0",
    "regions=1 changes=1 one,a0 one,a01 one,a0,fits0",
    "changes=1 loses expires async,a01 two,a01,p1",
    "doubles expires quits async,a01 two,a01,p1",
    "split loses doubles expires one,a01 one,a1",
    "doubles expires quits async,a01,fits1 one,a1 write,d1",
    "changes=1 loses expires refreshes async,r0,a01 one,a01",
    "expires async,a01 one,a0 read,r01",
    "changes=1 loses collects=1 one,a0 one,a0",
    "regions=1 lapses one,l0,a0 one,a0 one,a0",
];

/// Transactions that validate what they have read.
pub(crate) const SERIALIZABLE: &[&str] = &[
    "changes=1 loses expires two,serializable,r1,w0 two,serializable,r0,w1",
    "regions=1 changes=1 loses expires two,serializable,scan,r01,w0 two,serializable,scan,r01,w1",
    "split expires two,serializable,scan,r01,w0 two,serializable,reverse,r01,d0,w1",
    "changes=1 loses doubles expires two,serializable,r1,w0 async,serializable,r01,w01",
    "changes=1 two,serializable,r1,w0 write,w1 read,r0",
    "two,serializable,r1,w0 two,serializable,r0,w1 read,r01",
    "expires refreshes two,serializable,scan,r1,w0 one,w0 one,a1",
    "changes=1 lapses expires two,serializable,r1,l0,a0 two,serializable,r0,l1,a1",
    "collects=1 two,serializable,scan,r1,w0 write,w1 write,d1,after1",
    "moves=1 changes=1 two,serializable,r1,w0 one,serializable,r1,w1",
];

/// Commands and reads that rely on a cleanup in flight, which may be lost.
pub(crate) const CLEANING: &[&str] = &[
    "defers changes=1 async,w01 async,l0,a0",
    "defers changes=1 expires async,r0,a01 async,r1,a01,p1",
    "defers changes=1 loses doubles async,a0 async,a0",
    "defers split async,d0,c1 one,l01,a01",
    "defers regions=1 changes=1 async,w0 one,a0 write,w0,equals0",
    "defers regions=1 async,w0 async,a0 get,r0",
    "defers regions=1 async,w0 one,a0 read,r0",
    "defers regions=1 expires collects=1 async,d0 one,r0,w0",
];

//! The random numbers of the workloads.
//!
//! Source of the zipfian numbers: Gray et al., "Quickly Generating Billion-Record Synthetic
//! Databases" (SIGMOD 1994).

/// The zipfian constant, as in YCSB.
const THETA: f64 = 0.99;
/// 1 / (1 - THETA). It is a whole number, so a draw takes a few multiplications instead of `powf`.
const ALPHA: i32 = 100;
/// Riemann's zeta function at THETA.
const RIEMANN_ZETA: f64 = -99.423_512_977_7;

/// A one-to-one scattering of 64 bits (the finaliser of splitmix64).
pub(super) fn mix(number: u64) -> u64 {
    let mut x = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// The inverse of [`mix`]. Its factors are the inverses modulo 2^64 of those above.
pub(super) fn unmix(mut x: u64) -> u64 {
    x = (x ^ (x >> 31) ^ (x >> 62)).wrapping_mul(0x3196_42b2_d24d_8ec3);
    x = (x ^ (x >> 27) ^ (x >> 54)).wrapping_mul(0x96de_1b17_3f11_9089);
    (x ^ (x >> 30) ^ (x >> 60)).wrapping_sub(0x9e37_79b9_7f4a_7c15)
}

/// splitmix64 (Steele et al., OOPSLA 2014).
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn next(&mut self) -> u64 {
        let number = mix(self.0);
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        number
    }

    /// A number below `limit`, which is not 0.
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        u64::try_from((u128::from(self.next()) * u128::from(limit)) >> 64).unwrap_or(0)
    }

    /// A fraction in `[0, 1)`.
    #[expect(clippy::cast_precision_loss, reason = "53 bits are exact")]
    fn fraction(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// Numbers from 0, the small ones most often (Gray et al., section 3.2).
pub(super) struct Zipfian {
    items: f64,
    zeta: f64,
    eta: f64,
}

#[expect(clippy::cast_precision_loss, reason = "more than 2^53 records are not benchmarked")]
impl Zipfian {
    pub(super) fn new(items: u64) -> Self {
        let items = items as f64;
        let power = items.powf(1.0 - THETA);
        // The Euler-Maclaurin formula gives the sum of rank^-THETA without a term for each rank.
        let terms = f64::from(ALPHA) + 0.5 / items - THETA / (12.0 * items * items);
        let zeta = RIEMANN_ZETA + power * terms;
        let zeta2 = 1.0 + 0.5_f64.powf(THETA);
        let eta = (1.0 - 2_f64.powf(1.0 - THETA) / power) / (1.0 - zeta2 / zeta);
        Self { items, zeta, eta }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is below the items' number"
    )]
    pub(super) fn next(&self, random: &mut Random) -> u64 {
        let fraction = random.fraction();
        let scaled = fraction * self.zeta;
        if scaled < 1.0 {
            return 0;
        }
        if scaled < 1.0 + 0.5_f64.powf(THETA) {
            return 1;
        }
        (self.items * (self.eta * fraction - self.eta + 1.0).powi(ALPHA)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeta_is_the_sum_over_all_ranks() {
        for items in [2_u32, 10, 1000, 100_000] {
            let sum: f64 = (1..=items).map(|rank| f64::from(rank).powf(-THETA)).sum();
            assert!((Zipfian::new(items.into()).zeta - sum).abs() < 0.001, "{items}");
        }
    }
}

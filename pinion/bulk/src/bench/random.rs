//! The random numbers of the workloads.
//!
//! Source of the zipfian numbers: Gray et al., "Quickly Generating Billion-Record Synthetic
//! Databases" (SIGMOD 1994). Source of those for any exponent: Hörmann and Derflinger,
//! "Rejection-inversion to generate variates from monotone discrete distributions" (TOMACS 1996).

use super::{real, whole};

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
    pub(super) fn fraction(&mut self) -> f64 {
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

/// Numbers from 0, each `n` with a probability in exact proportion to `(n + 1)^-exponent`.
pub(super) struct Zipf {
    items: f64,
    exponent: f64,
    /// The areas under the curve between which a draw falls.
    from: f64,
    to: f64,
}

impl Zipf {
    pub(super) fn new(items: u64, exponent: f64) -> Self {
        let zipf = Self { items: real(items), exponent, from: 0.0, to: 0.0 };
        Self { from: zipf.area(1.5) - 1.0, to: zipf.area(zipf.items + 0.5), ..zipf }
    }

    /// More than nine of ten tries are accepted, whatever the exponent.
    pub(super) fn next(&self, random: &mut Random) -> u64 {
        loop {
            let area = self.from + random.fraction() * (self.to - self.from);
            let position = self.position(area);
            let rank = position.round().clamp(1.0, self.items);
            if position >= rank || area >= self.area(rank + 0.5) - rank.powf(-self.exponent) {
                return whole(rank) - 1;
            }
        }
    }

    /// The integral of `x^-exponent` from 1 to `position`.
    fn area(&self, position: f64) -> f64 {
        let power = 1.0 - self.exponent;
        if power == 0.0 { position.ln() } else { (power * position.ln()).exp_m1() / power }
    }

    /// The inverse of [`Self::area`].
    fn position(&self, area: f64) -> f64 {
        let power = 1.0 - self.exponent;
        if power == 0.0 { area.exp() } else { ((power * area).max(-1.0).ln_1p() / power).exp() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rank_has_its_share_for_any_exponent() {
        for exponent in [0.0, 0.02, 0.74, 1.0, 1.21, 3.0, 100.0] {
            let (zipf, mut random, mut counts) = (Zipf::new(6, exponent), Random(1), [0.0; 6]);
            for _ in 0..100_000 {
                counts[usize::try_from(zipf.next(&mut random)).unwrap()] += 1e-5;
            }
            let weights = [1, 2, 3, 4, 5, 6].map(|rank| real(rank).powf(-exponent));
            for (share, weight) in counts.iter().zip(weights) {
                let expected = weight / weights.iter().sum::<f64>();
                assert!((share - expected).abs() < 0.005, "{exponent}: {counts:?}");
            }
        }
    }

    #[test]
    fn zeta_is_the_sum_over_all_ranks() {
        for items in [2_u32, 10, 1000, 100_000] {
            let sum: f64 = (1..=items).map(|rank| f64::from(rank).powf(-THETA)).sum();
            assert!((Zipfian::new(items.into()).zeta - sum).abs() < 0.001, "{items}");
        }
    }
}

//! This build beside an older one, in rounds that take turns: whether anything became slower.

use anyhow::Result;

use super::delivery;
use crate::compare::work_in_turns;
use crate::kind::Kind;
use crate::load::Measured;
use crate::plan::{Chapter, Plan};
use crate::report::median;
use crate::servers::fleet::Fleet;

/// Rounds when nothing is chosen: of eleven, ten that fall are no accident.
pub(crate) const ROUNDS: usize = 11;
/// A row may fall to this part of what it was.
const FALL_MAX: f64 = 0.9;
/// A fall counts when chance alone would show it less often than this.
const CHANCE_MAX: f64 = 0.01;

/// Measures appends, reads and jobs; an error when one of them fell.
pub(crate) async fn measure(plan: &Plan, fleet: &mut Fleet<'_>) -> Result<()> {
    let mut fallen = Vec::new();
    println!(
        "{:<44}{:>12}{:>12}{:>8}{:>16}{:>8}",
        "this build over the older, median", "before /s", "now /s", "ratio", "spread", "CPU"
    );
    for (work, load) in plan.works(Chapter::Appends).into_iter().chain(plan.works(Chapter::Reads)) {
        let rounds = work_in_turns(&[Kind::Weir, Kind::Before], plan, fleet, work, load).await?;
        let [(_, now), (_, before)] = &rounds.0[..] else { unreachable!("two were measured") };
        let of = |figure: fn(&Measured) -> f64| -> Vec<f64> {
            now.iter().zip(before).map(|(now, before)| figure(now) / figure(before)).collect()
        };
        let ratios = of(Measured::per_second);
        let rate = |rounds: &[Measured]| median(rounds.iter().map(Measured::per_second).collect());
        let name = format!("{}, {}", work.name(), load.name());
        let fell = has_fallen(&ratios);
        println!(
            "{name:<44}{:>12.0}{:>12.0}{:>7.2}x{:>16}{:>7.2}x{}",
            rate(before),
            rate(now),
            median(ratios.clone()),
            spread(&ratios),
            median(of(Measured::cpu_us)),
            if fell { "  FELL" } else { "" }
        );
        if fell {
            fallen.push(name);
        }
    }
    for rate in delivery::RATES.into_iter().filter(|_| plan.wants(Chapter::Delivery) && plan.named.is_empty())
    {
        let rounds = delivery::at_rate(&[Kind::Weir, Kind::Before], plan, fleet, rate).await?;
        // The rate is fixed, so the speeds to compare are the inverses of the costs.
        let speeds = [
            ("jobs per CPU second", rounds.over(Kind::Before, |round| 1.0 / round.cpu_us())),
            ("1 / delivery p50", rounds.over(Kind::Before, |round| 1.0 / round.quantile_ms(0.5))),
        ];
        for (figure, ratios) in speeds {
            let (name, ratios) =
                (format!("{}, {rate}/s, {figure}", delivery::WORK), ratios.unwrap_or_default().concat());
            let fell = has_fallen(&ratios);
            let mark = if fell { "  FELL" } else { "" };
            println!("{name:<68}{:>7.2}x{:>16}{mark}", median(ratios.clone()), spread(&ratios));
            fallen.extend(fell.then_some(name));
        }
    }
    anyhow::ensure!(fallen.is_empty(), "slower than before by more than a tenth: {}", fallen.join("; "));
    Ok(())
}

fn spread(ratios: &[f64]) -> String {
    let low = ratios.iter().copied().fold(f64::INFINITY, f64::min);
    format!("{low:.2} - {:.2}", ratios.iter().copied().fold(0.0, f64::max))
}

/// More than a tenth slower in the middle, and slower in so many rounds that it is no accident (sign test).
fn has_fallen(ratios: &[f64]) -> bool {
    let slower = ratios.iter().filter(|ratio| **ratio < 1.0).count();
    median(ratios.to_vec()) < FALL_MAX && chance(slower, ratios.len()) < CHANCE_MAX
}

/// How likely at least `heads` of `tosses` fair coins show heads.
fn chance(heads: usize, tosses: usize) -> f64 {
    let mut ways = 1.0;
    let mut sum = 0.0;
    for n in 0..=tosses {
        if n >= heads {
            sum += ways;
        }
        ways = ways * (tosses - n) as f64 / (n + 1) as f64;
    }
    sum / 2f64.powi(tosses as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chance_is_that_of_coins() {
        assert_eq!(chance(0, 4), 1.0);
        assert_eq!(chance(4, 4), 1.0 / 16.0);
        assert_eq!(chance(3, 4), 5.0 / 16.0);
    }

    #[test]
    fn a_fall_is_told_from_noise() {
        assert!(has_fallen(&[0.8; 11]));
        assert!(!has_fallen(&[0.95; 11]), "less than a tenth");
        assert!(!has_fallen(&[0.8; 3]), "three rounds prove nothing");
        let mixed = [0.7, 1.3, 0.8, 1.2, 0.8, 0.8, 1.1, 0.7, 1.4, 0.8, 0.8];
        assert!(!has_fallen(&mixed), "it is faster as often");
    }
}

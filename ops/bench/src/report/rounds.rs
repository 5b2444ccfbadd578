//! Results by system and round.

use crate::kind::Kind;

/// The result of each round for each system, with Weir first.
pub(crate) struct Rounds<T>(pub(crate) Vec<(Kind, Vec<T>)>);

impl<T> Rounds<T> {
    /// A figure of each round, for each configuration of Weir.
    pub(crate) fn of_weir(&self, figure: impl Fn(&T) -> f64) -> Vec<Vec<f64>> {
        let weirs = self.0.iter().filter(|(kind, _)| kind.is_weir());
        weirs.map(|(_, rounds)| rounds.iter().map(&figure).collect()).collect()
    }

    /// As [`Rounds::of_weir`], divided by the peer's figure in the same round; `None` if the peer was not measured.
    pub(crate) fn over(&self, peer: Kind, figure: impl Fn(&T) -> f64) -> Option<Vec<Vec<f64>>> {
        let (_, theirs) = self.0.iter().find(|(kind, _)| *kind == peer)?;
        let ratio =
            |(ours, theirs)| if figure(theirs) > 0.0 { figure(ours) / figure(theirs) } else { f64::NAN };
        let weirs = self.0.iter().filter(|(kind, _)| kind.is_weir() && *kind != peer);
        Some(weirs.map(|(_, ours)| ours.iter().zip(theirs).map(ratio).collect()).collect())
    }
}

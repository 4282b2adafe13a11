//! Detects structurally identical subschemas, which are compatible without a proof, whatever keywords they
//! use.

use std::collections::HashMap;

use super::{Comparer, Outcome, PAIR_STEPS};
use crate::graph::{BYTES_PER_STEP, Edge, Node, Subschema};

pub(super) type Pair = [*const Node; 2];

impl<'a> Comparer<'a> {
    /// True if one of `subschemas` is the same as `subschema`.
    pub(super) fn has_same(
        &mut self,
        subschema: Subschema<'a>,
        subschemas: &[Subschema<'a>],
    ) -> Outcome<bool> {
        for other in subschemas {
            if self.is_same(subschema, *other)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if both have the same rules and edges, at every depth.
    ///
    /// The results for all pairs of their descendants are cached too, so no pair is examined twice.
    pub(super) fn is_same(&mut self, a: Subschema<'a>, b: Subschema<'a>) -> Outcome<bool> {
        let mut waiting = vec![(a, b)];
        let mut parents: HashMap<Pair, Vec<Pair>> = HashMap::new();
        let mut different = Vec::new();
        while let Some((a, b)) = waiting.pop() {
            self.charge_steps(1)?;
            let pair = [a.identity(), b.identity()];
            if let Some(is_same) = self.sameness.get(&pair) {
                different.extend((!is_same).then_some(pair));
            } else if self.looks_alike(&a, &b)? {
                self.charge_steps(PAIR_STEPS)?;
                self.sameness.insert(pair, true);
                for (left, right) in a.edges.iter().zip(&b.edges) {
                    parents.entry([a.at(left).identity(), b.at(right).identity()]).or_default().push(pair);
                    waiting.push((a.at(left), b.at(right)));
                }
            } else {
                self.sameness.insert(pair, false);
                different.push(pair);
            }
        }
        // Each pair was provisionally cached as identical, so that recursive schemas terminate. Now propagate
        // each difference to the pairs that contain it.
        while let Some(pair) = different.pop() {
            self.sameness.insert(pair, false);
            different.extend(parents.remove(&pair).unwrap_or_default());
        }
        Ok(self.sameness.get(&[a.identity(), b.identity()]) == Some(&true))
    }

    /// True if two nodes have the same rules and edge labels, without following the edges.
    fn looks_alike(&mut self, a: &Node, b: &Node) -> Outcome<bool> {
        if a.weight != b.weight || a.edges.len() != b.edges.len() {
            return Ok(false);
        }
        self.charge_steps(
            a.weight + a.edges.iter().map(|edge| 1 + edge.name.len() / BYTES_PER_STEP).sum::<usize>(),
        )?;
        let is_alike = |(a, b): (&Edge, &Edge)| a.keyword == b.keyword && a.name == b.name;
        Ok(a.rules == b.rules && a.edges.iter().zip(&b.edges).all(is_alike))
    }
}

//! The released path of the rules that choose the node for an activation.

#[doc(inline)]
pub use whisp_containers::placement::rules::{Known, Wish, better_place, has_vacancy};

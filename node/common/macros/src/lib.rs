//! The attribute `#[boxed]`. Use it as `whisp_base::task::boxed`.
//!
//! Under a `where` clause that relates lifetimes, rustc does not cache its proofs of `Send` and `Sync`, and repeats them
//! for every future. The attribute therefore compiles each body under a signature that has no such clause.

mod function;
mod trait_impl;

use proc_macro::TokenStream;
use quote::ToTokens;
use syn::{Error, Item, parse::Nothing, parse_macro_input};

#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let expansion = match parse_macro_input!(item as Item) {
        Item::Fn(mut function) if function.sig.asyncness.is_some() => {
            function::box_future(&mut function.sig, &mut function.block);
            function.into_token_stream()
        }
        Item::Impl(block) if block.trait_.is_some() => trait_impl::expand(block).into_token_stream(),
        other => Error::new_spanned(other, "expected an `async fn` or the `impl` of a trait").into_compile_error(),
    };
    expansion.into()
}

//! Implements a trait that was declared with `#[async_trait]`, whose signatures have a `where` clause.
//!
//! The body of each `async fn` moves to a boxed method of the type itself, which the trait's method only calls.

use quote::{ToTokens, format_ident, quote};
use syn::{
    FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Lifetime, Receiver, ReceiverKind, Signature, TypeReference,
    parse_quote,
    visit_mut::{self, VisitMut},
};

use crate::function::{argument_name, box_future, return_boxed_future};

pub(crate) fn expand(mut block: ItemImpl) -> impl ToTokens {
    let mut bodies = Vec::new();
    for item in &mut block.items {
        if let ImplItem::Fn(method) = item
            && method.sig.asyncness.is_some()
        {
            bodies.push(extract_body(method));
        }
    }
    let (generics, _, bounds) = block.generics.split_for_impl();
    let implementer = &block.self_ty;
    quote! {
        #block
        impl #generics #implementer #bounds { #(#bodies)* }
    }
}

/// Returns a boxed copy of `method`, and makes `method` call it.
fn extract_body(method: &mut ImplItemFn) -> ImplItemFn {
    let name = format_ident!("boxed_{}", method.sig.ident);
    let mut body = method.clone();
    body.sig.ident = name.clone();
    box_future(&mut body.sig, &mut body.block);

    match_async_trait(&mut method.sig);
    let arguments: Vec<Ident> = method.sig.inputs.iter_mut().enumerate().map(bind_by_name).collect();
    method.block = parse_quote!({ Self::#name(#(#arguments),*) });
    body
}

/// Replaces the argument's pattern with a plain name, and returns that name.
fn bind_by_name((position, argument): (usize, &mut FnArg)) -> Ident {
    let name = argument_name(argument).unwrap_or_else(|| format_ident!("argument_{position}"));
    match argument {
        FnArg::Receiver(receiver) => receiver.mutability = None,
        FnArg::Typed(typed) => *typed.pat = parse_quote!(#name),
    }
    name
}

/// Gives `signature` the form that it has in the trait: each elided lifetime is a parameter that outlives the future.
fn match_async_trait(signature: &mut Signature) {
    let future: Lifetime = parse_quote!('async_trait);
    let mut borrows = DistinctLifetimes(Vec::new());
    signature.inputs.iter_mut().for_each(|input| borrows.visit_fn_arg_mut(input));
    let lifetimes = borrows.0;
    signature.generics = parse_quote!(<#(#lifetimes,)* #future>);
    signature.generics.where_clause = Some(parse_quote!(where #(#lifetimes: #future,)* Self: #future));
    return_boxed_future(signature, &future);
}

/// Gives each elided lifetime a name of its own, and collects the names.
struct DistinctLifetimes(Vec<Lifetime>);

impl VisitMut for DistinctLifetimes {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            lifetime.ident = format_ident!("life{}", self.0.len());
            self.0.push(lifetime.clone());
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime, _) = &mut receiver.kind {
            lifetime.get_or_insert_with(|| parse_quote!('_));
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| parse_quote!('_));
        visit_mut::visit_type_reference_mut(self, reference);
    }
}

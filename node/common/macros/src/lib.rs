//! The attribute `#[boxed]`. Use it as `whisp_base::task::boxed`.

use proc_macro::TokenStream;
use quote::ToTokens;
use syn::{
    Error, ItemFn, Lifetime, ParenthesizedGenericArguments, Receiver, ReceiverKind, ReturnType, Signature,
    TypeReference,
    parse::Nothing,
    parse_macro_input, parse_quote,
    visit_mut::{self, VisitMut},
};

/// Turns `async fn f(&self, x: &X) -> T` into `fn f<'a>(&'a self, x: &'a X) -> Pin<Box<dyn Future<Output = T> + Send + 'a>>`.
///
/// All arguments share one lifetime, so the signature needs no `where` clause. Under a clause that relates lifetimes,
/// rustc does not cache its proofs of `Send` and `Sync`, and repeats them for every function.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn boxed(arguments: TokenStream, item: TokenStream) -> TokenStream {
    parse_macro_input!(arguments as Nothing);
    let mut function = parse_macro_input!(item as ItemFn);
    if function.sig.asyncness.take().is_none() {
        return Error::new_spanned(&function.sig, "`#[boxed]` needs an `async fn`").into_compile_error().into();
    }
    return_boxed_future(&mut function.sig);
    let body = &function.block;
    function.block.stmts = parse_quote!(::std::boxed::Box::pin(async move #body));
    function.into_token_stream().into()
}

fn return_boxed_future(signature: &mut Signature) {
    let lifetime = share_lifetime(signature);
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => output.clone(),
    };
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + ::std::marker::Send + #lifetime>>
    };
}

/// Gives all borrowed arguments one lifetime, and returns it. That is the function's own, if it declares one.
fn share_lifetime(signature: &mut Signature) -> Lifetime {
    let declared = signature.generics.lifetimes().next().map(|parameter| parameter.lifetime.clone());
    let lifetime = declared.clone().unwrap_or_else(|| parse_quote!('boxed));
    let mut borrows = ElidedLifetimes { replacement: &lifetime, found: false };
    signature.inputs.iter_mut().for_each(|input| borrows.visit_fn_arg_mut(input));
    match (declared, borrows.found) {
        (Some(_), _) => lifetime,
        (None, false) => parse_quote!('static),
        (None, true) => {
            signature.generics.params.insert(0, parse_quote!(#lifetime));
            lifetime
        }
    }
}

/// Names the outermost elided lifetimes of an argument. Those behind a reference outlive it anyway.
struct ElidedLifetimes<'a> {
    replacement: &'a Lifetime,
    found: bool,
}

impl ElidedLifetimes<'_> {
    fn name(&mut self, lifetime: &mut Option<Lifetime>) {
        self.visit_lifetime_mut(lifetime.get_or_insert_with(|| parse_quote!('_)));
    }
}

impl VisitMut for ElidedLifetimes<'_> {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.replacement.clone();
            self.found = true;
        }
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        match &mut receiver.kind {
            ReceiverKind::Reference(_, lifetime, _) => self.name(lifetime),
            _ => visit_mut::visit_receiver_mut(self, receiver),
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        self.name(&mut reference.lifetime);
    }

    /// The references in `Fn(&T)` belong to the calls of the closure.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {}
}

//! Boxes the future of one `async fn`.

use syn::{
    Block, FnArg, Ident, Lifetime, ParenthesizedGenericArguments, Pat, Receiver, ReceiverKind, ReturnType, Signature,
    Type, TypeReference, parse_quote,
    visit_mut::{self, VisitMut},
};

/// Turns `async fn f(&self, x: &X) -> T` into `fn f<'a>(&'a self, x: &'a X) -> Pin<Box<dyn Future<Output = T> + Send + 'a>>`.
pub(crate) fn box_future(signature: &mut Signature, body: &mut Block) {
    let lifetime = share_lifetime(signature);
    let output = output_type(signature);
    return_boxed_future(signature, &lifetime);
    // An async block would capture only the fields that it uses, and the others would be dropped before it runs.
    let arguments = signature.inputs.iter().filter_map(argument_name);
    let statements = &body.stmts;
    body.stmts = parse_quote! {
        ::std::boxed::Box::pin(async move {
            #(let _ = &#arguments;)*
            // This declares the block's type, so that its results are coerced as those of a function are.
            if let ::std::option::Option::Some(output) = ::std::option::Option::None::<#output> {
                return output;
            }
            #(#statements)*
        })
    };
}

pub(crate) fn return_boxed_future(signature: &mut Signature, lifetime: &Lifetime) {
    let output = output_type(signature);
    signature.asyncness = None;
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<dyn ::std::future::Future<Output = #output> + ::std::marker::Send + #lifetime>>
    };
}

fn output_type(signature: &Signature) -> Type {
    match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    }
}

/// `None` for a pattern.
pub(crate) fn argument_name(argument: &FnArg) -> Option<Ident> {
    match argument {
        FnArg::Receiver(receiver) => Some(receiver.self_token.into()),
        FnArg::Typed(typed) => match &*typed.pat {
            Pat::Ident(binding) => Some(binding.ident.clone()),
            _ => None,
        },
    }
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

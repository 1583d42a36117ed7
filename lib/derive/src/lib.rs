//! The derive macro for `tidemill::Key`.

use proc_macro::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::{Attribute, Data, DeriveInput, Fields, parse_macro_input, parse_quote};

/// Makes a struct or an enum a key. All its fields must be keys, and `Eq` must compare all of them.
///
/// A key's subtask follows from its fields in the order of their names, and from its variant's name. Stored keys
/// therefore survive a new order of fields or variants, and new variants.
#[proc_macro_derive(Key)]
pub fn derive_key(input: TokenStream) -> TokenStream {
    let DeriveInput { ident, mut generics, data, attrs, .. } = parse_macro_input!(input as DeriveInput);
    if let Some(word) = lossy_attribute(&attrs, &data) {
        let message =
            format!("a key cannot use #[serde({word})], because checkpoints could not restore it; remove that");
        return syn::Error::new(ident.span(), message).into_compile_error().into();
    }
    let arms: Vec<_> = match &data {
        Data::Struct(data) => vec![arm(quote!(Self), None, &data.fields)],
        Data::Enum(data) => {
            let variants = data.variants.iter().map(|variant| (&variant.ident, &variant.fields));
            variants.map(|(name, fields)| arm(quote!(Self::#name), Some(name.to_string()), fields)).collect()
        }
        Data::Union(_) => {
            return syn::Error::new(ident.span(), "a union cannot be a key; use an enum").into_compile_error().into();
        }
    };
    generics.type_params_mut().for_each(|parameter| parameter.bounds.push(parse_quote!(::tidemill::Key)));
    let (parameters, arguments, bounds) = generics.split_for_impl();
    quote! {
        impl #parameters ::tidemill::Key for #ident #arguments #bounds {
            #[inline]
            fn write_canonical(&self, _bytes: &mut ::tidemill::KeyBytes) {
                match self { #(#arms)* }
            }
        }
    }
    .into()
}

/// Finds a serde attribute with which different keys may be stored alike.
fn lossy_attribute(own: &[Attribute], data: &Data) -> Option<&'static str> {
    let mut attributes: Vec<&Attribute> = own.iter().collect();
    match data {
        Data::Struct(data) => attributes.extend(data.fields.iter().flat_map(|field| &field.attrs)),
        Data::Enum(data) => attributes.extend(
            data.variants
                .iter()
                .flat_map(|variant| variant.fields.iter().flat_map(|field| &field.attrs).chain(&variant.attrs)),
        ),
        Data::Union(_) => {}
    }
    let lists = attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident("serde"))
        .filter_map(|attribute| attribute.meta.require_list().ok());
    let words: Vec<String> = lists.flat_map(|list| list.tokens.clone()).map(|token| token.to_string()).collect();
    ["skip", "skip_serializing", "skip_deserializing", "untagged"]
        .into_iter()
        .find(|lossy| words.iter().any(|word| word == lossy))
}

/// Returns the match arm that writes a struct's or a variant's bytes.
fn arm<P: ToTokens>(path: P, variant: Option<String>, fields: &Fields) -> impl ToTokens + use<P> {
    let mut members: Vec<_> = fields.members().collect();
    if matches!(fields, Fields::Named(_)) {
        members.sort_by_key(|member| member.to_token_stream().to_string());
    }
    let values: Vec<_> = (0..members.len()).map(|index| format_ident!("field_{index}")).collect();
    let variant = variant.into_iter();
    quote! {
        #path { #(#members: #values),* } => {
            #(_bytes.write_delimited(#variant.as_bytes());)*
            #(::tidemill::Key::write_canonical(#values, _bytes);)*
        }
    }
}

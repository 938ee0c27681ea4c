//! What `Record` says of a type: names and types of fields and variants, and which field is the event time.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Data, DeriveInput, Error, Expr, Fields, LitStr, Result};

use crate::expand::{members, private};

/// The method `shape`.
pub(crate) fn of(input: &DeriveInput) -> Result<TokenStream> {
    let (private, name) = (private(), input.ident.to_string());
    let shape = match &input.data {
        Data::Struct(data) => {
            let fields = fields(&data.fields, Place::StructField)?;
            quote!(types.structure(::core::any::TypeId::of::<Self>(), #name, &[#(#fields),*]))
        }
        Data::Enum(data) => {
            let mut variants = Vec::new();
            for variant in &data.variants {
                let (name, fields) = (variant.ident.to_string(), fields(&variant.fields, Place::VariantField)?);
                let aliases = Said::by(&variant.attrs, Place::Variant)?.aliases;
                variants.push(quote!((#name, &[#(#aliases),*], &[#(#fields),*])));
            }
            quote!(types.enumeration(::core::any::TypeId::of::<Self>(), #name, &[#(#variants),*]))
        }
        Data::Union(_) => TokenStream::new(),
    };
    Ok(quote! {
        fn shape(types: &mut #private::Types) -> #private::Shape {
            #shape
        }
    })
}

/// The constant `TIMESTAMP` of a struct, if a field is said to be it.
pub(crate) fn timestamp(fields: &Fields) -> Result<TokenStream> {
    let mut timestamp = TokenStream::new();
    for ((member, ty), field) in members(fields).zip(fields) {
        if !Said::by(&field.attrs, Place::StructField)?.is_timestamp {
            continue;
        }
        if !timestamp.is_empty() {
            return Err(Error::new(field.span(), "another field is already marked as the timestamp"));
        }
        timestamp = quote_spanned! {ty.span()=>
            const TIMESTAMP: ::core::option::Option<fn(&Self) -> i64> = ::core::option::Option::Some(|record| record.#member);
        };
    }
    Ok(timestamp)
}

fn fields(fields: &Fields, place: Place) -> Result<Vec<TokenStream>> {
    let private = private();
    let field = |(at, field): (usize, &syn::Field)| {
        let (ty, Said { aliases, default, .. }) = (&field.ty, Said::by(&field.attrs, place)?);
        let name = field.ident.as_ref().map_or_else(|| at.to_string(), ToString::to_string);
        let name = name.trim_start_matches("r#");
        let default = match default {
            Some(value) => quote_spanned! {value.span()=>
                ::core::option::Option::Some(|| #private::encoded::<#ty>(&(#value)))
            },
            None => quote! {{
                #[allow(unused_imports)]
                use #private::NoDefault as _;
                <#private::DefaultOf<#ty>>::ENCODED
            }},
        };
        Ok(quote_spanned! {ty.span()=>
            #private::FieldOf {
                name: #name,
                aliases: &[#(#aliases),*],
                shape: <#ty as #private::Record>::shape,
                default: #default,
            }
        })
    };
    fields.iter().enumerate().map(field).collect()
}

/// Where `#[record(…)]` stands.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    StructField,
    VariantField,
    Variant,
}

/// What `#[record(…)]` says.
#[derive(Default)]
struct Said {
    aliases: Vec<LitStr>,
    default: Option<Expr>,
    is_timestamp: bool,
}

impl Said {
    fn by(attributes: &[Attribute], place: Place) -> Result<Self> {
        let mut said = Self::default();
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("record")) {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("alias") {
                    said.aliases.push(meta.value()?.parse()?);
                } else if meta.path.is_ident("default") && place != Place::Variant {
                    said.default = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("timestamp") && place == Place::StructField {
                    said.is_timestamp = true;
                } else {
                    return Err(meta.error(match place {
                        Place::StructField => {
                            "the attributes allowed on a field are `default = …`, `alias = \"…\"` and `timestamp`"
                        }
                        Place::VariantField => {
                            "the attributes allowed on a field of an enum variant are `default = …` and `alias = \
                             \"…\"`"
                        }
                        Place::Variant => "the only attribute allowed on an enum variant is `alias = \"…\"`",
                    }));
                }
                Ok(())
            })?;
        }
        Ok(said)
    }
}

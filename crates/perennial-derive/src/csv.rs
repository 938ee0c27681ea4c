//! The implementation of `CsvRow`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Data, DeriveInput, Error, Result};

use crate::expand::members;

/// A row whose columns are the fields of a struct.
pub(crate) fn row(input: &DeriveInput) -> Result<TokenStream> {
    let Data::Struct(data) = &input.data else {
        return Err(Error::new(
            input.ident.span(),
            "`CsvRow` can be derived only for structs: a row always has the same columns",
        ));
    };
    let connectors = quote!(::perennial_connectors);
    let names = data.fields.iter().filter_map(|field| field.ident.as_ref());
    let names = names.map(|name| name.to_string().trim_start_matches("r#").to_owned());
    let writes = members(&data.fields).map(|(member, _)| quote!(row.field(&self.#member);));
    let reads = members(&data.fields).map(|(member, ty)| quote_spanned!(ty.span()=> #member: row.field::<#ty>()?,));
    let (name, (parameters, arguments, bounds)) = (&input.ident, input.generics.split_for_impl());
    Ok(quote! {
        #[automatically_derived]
        impl #parameters #connectors::CsvRow for #name #arguments #bounds {
            const COLUMNS: &'static [&'static str] = &[#(#names),*];

            fn write_row(&self, row: &mut #connectors::CsvWriter<'_>) {
                #(#writes)*
            }

            fn read_row(
                row: &mut #connectors::CsvReader<'_>,
            ) -> ::core::result::Result<Self, #connectors::CsvError> {
                ::core::result::Result::Ok(Self { #(#reads)* })
            }
        }
    })
}

//! Orders in Parquet, by the library alone.

use std::io::Write;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use parquet::basic::Compression;
use parquet::data_type::{BoolType, ByteArrayType, DataType, DoubleType, Int32Type, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::record::Field::{Bool, Double, Int, Long, Str};
use parquet::schema::types::TypePtr;

use crate::order::Order;

/// Reads by the library's iterator over rows.
pub(crate) fn read(file: Bytes, out: &mut Vec<Order>) -> Result<()> {
    for row in SerializedFileReader::new(file)?.get_row_iter(None)? {
        let fields = <[_; 11]>::try_from(row?.into_columns()).ok().context("an order has eleven fields")?;
        let [
            Long(id),
            Int(customer),
            Str(product),
            Int(quantity),
            Double(unit_price),
            discount,
            Bool(is_paid),
            Long(created_ms),
            Str(address),
            Str(note),
            Str(description),
        ] = fields.map(|(_, field)| field)
        else {
            bail!("a row is no order");
        };
        let discount = if let Double(discount) = discount { Some(discount) } else { None };
        out.push(Order {
            id,
            customer,
            product,
            quantity,
            unit_price,
            discount,
            is_paid,
            created_ms,
            address,
            note,
            description,
        });
    }
    Ok(())
}

/// Writes column by column: the library has no writer of rows.
pub(crate) fn write(schema: &TypePtr, orders: &[Order], out: &mut Vec<u8>) -> Result<()> {
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut file = SerializedFileWriter::new(out, Arc::clone(schema), properties.into())?;
    let mut group = file.next_row_group()?;
    column::<Int64Type>(&mut group, orders, |order| Some(order.id))?;
    column::<Int32Type>(&mut group, orders, |order| Some(order.customer))?;
    column::<ByteArrayType>(&mut group, orders, |order| Some(order.product.as_str().into()))?;
    column::<Int32Type>(&mut group, orders, |order| Some(order.quantity))?;
    column::<DoubleType>(&mut group, orders, |order| Some(order.unit_price))?;
    column::<DoubleType>(&mut group, orders, |order| order.discount)?;
    column::<BoolType>(&mut group, orders, |order| Some(order.is_paid))?;
    column::<Int64Type>(&mut group, orders, |order| Some(order.created_ms))?;
    column::<ByteArrayType>(&mut group, orders, |order| Some(order.address.as_str().into()))?;
    column::<ByteArrayType>(&mut group, orders, |order| Some(order.note.as_str().into()))?;
    column::<ByteArrayType>(&mut group, orders, |order| Some(order.description.as_str().into()))?;
    group.close()?;
    file.close()?;
    Ok(())
}

fn column<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, impl Write + Send>,
    orders: &[Order],
    value: impl Fn(&Order) -> Option<T::T>,
) -> Result<()> {
    let mut values = Vec::with_capacity(orders.len());
    let levels: Vec<i16> =
        orders.iter().map(|order| value(order).map(|value| values.push(value)).is_some().into()).collect();
    let mut column = group.next_column()?.context("a column is missing")?;
    column.typed::<T>().write_batch(&values, Some(&levels), None)?;
    Ok(column.close()?)
}

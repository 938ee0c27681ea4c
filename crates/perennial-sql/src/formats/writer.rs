//! One writer type for all formats, so that each connector is compiled once.

use perennial_formats::{Avro, AvroConfluent, AvroFile, FormatError, Framing, Parquet, SerializationSchema};
use perennial_sql_expr::Row;
use perennial_sql_planner::SqlError;

use super::node::{Member, RowView};
use super::raw::Raw;
use super::{Format, Kind, Transport, avro, csv, debezium, json, parquet};

/// Takes rows with the format's columns.
#[derive(Clone)]
pub(crate) struct Writer {
    encoder: Encoder,
    members: Vec<Member>,
    positions: Vec<usize>,
    /// Reused by the text formats.
    line: String,
}

#[derive(Clone)]
enum Encoder {
    Avro(Avro<()>),
    AvroConfluent(AvroConfluent<()>),
    AvroFile(AvroFile<()>),
    Csv(csv::Encoder),
    Debezium(json::Encoder),
    /// With the fields of the envelope.
    DebeziumAvro(AvroConfluent<()>, Vec<Member>),
    Json(json::Encoder),
    Parquet(Parquet<()>),
    Raw(Raw),
}

impl Format<'_> {
    /// `subject` is where a schema is registered unless the table names another.
    pub(crate) fn writer(&self, subject: Option<&str>) -> Result<Writer, SqlError> {
        self.check_types()?;
        let encoder = match self.spec.kind {
            Kind::Avro if self.transport == Transport::Files => Encoder::AvroFile(avro::file_writer(self)?),
            Kind::Avro => Encoder::Avro(avro::messages(self)?),
            Kind::AvroConfluent => Encoder::AvroConfluent(avro::confluent_writer(self, subject)?),
            Kind::Csv => Encoder::Csv(csv::Encoder::new(self)?),
            Kind::Debezium => Encoder::Debezium(debezium::encoder(self)?),
            Kind::DebeziumAvro => Encoder::DebeziumAvro(
                avro::confluent_writer(self, subject)?,
                debezium::required_members(self.members(&[])),
            ),
            Kind::Json => Encoder::Json(json::Encoder::new(self)?),
            Kind::Parquet => Encoder::Parquet(parquet::writer(self)?),
            Kind::Raw => Encoder::Raw(Raw::new(self)?),
        };
        Ok(Writer { encoder, members: self.members(&[]), positions: Vec::new(), line: String::new() })
    }
}

impl Writer {
    /// Takes rows that have the format's columns at these positions.
    pub(crate) fn with_positions(self, positions: Vec<usize>) -> Self {
        Self { positions, ..self }
    }

    /// Whether the row is a null message, which has no bytes to serialize.
    pub(crate) fn is_null(&self, row: &Row) -> bool {
        matches!(self.encoder, Encoder::Raw(_)) && self.view(row).get(0).is_null()
    }

    /// Tells whether a row can be written, without making a whole file of it. The writer must be open.
    pub(crate) fn into_check(mut self) -> impl FnMut(&Row) -> Result<(), FormatError> + Send + Sync {
        let mut parquet = if let Encoder::Parquet(parquet) = &self.encoder { parquet.row() } else { None };
        let mut bytes = Vec::new();
        move |row: &Row| {
            bytes.clear();
            match (&self.encoder, &mut parquet) {
                (_, Some(columns)) => {
                    columns.clear();
                    columns.fill(&self.view(row))
                }
                (Encoder::AvroFile(avro), _) => avro.write_value(&self.view(row), &mut bytes),
                _ => self.serialize(row, &mut bytes),
            }
        }
    }

    fn view<'a>(&'a self, row: &'a Row) -> RowView<'a> {
        RowView { members: &self.members, values: &row.values, positions: &self.positions }
    }
}

impl SerializationSchema<Row> for Writer {
    fn open(&mut self) -> Result<(), FormatError> {
        if let Encoder::AvroConfluent(avro) | Encoder::DebeziumAvro(avro, _) = &mut self.encoder {
            avro.open()
        } else {
            Ok(())
        }
    }

    fn serialize(&mut self, row: &Row, out: &mut Vec<u8>) -> Result<(), FormatError> {
        let Self { encoder, members, positions, line } = self;
        let view = RowView { members, values: &row.values, positions };
        line.clear();
        match encoder {
            Encoder::Avro(avro) => avro.write_value(&view, out)?,
            Encoder::AvroConfluent(avro) => avro.write_value(&view, out)?,
            Encoder::AvroFile(avro) => avro.write_values(&[view], out)?,
            Encoder::Csv(csv) => csv.row(view, line)?,
            Encoder::Debezium(json) => debezium::write(json, row.kind, view, line)?,
            Encoder::DebeziumAvro(avro, envelope) => {
                avro.write_value(&RowView::new(envelope, &debezium::required_values(row.kind, view)), out)?
            }
            Encoder::Json(json) => json.object(view, line)?,
            Encoder::Parquet(parquet) => parquet.write_values(&[view], out)?,
            Encoder::Raw(raw) => raw.write(view.get(0), out)?,
        }
        out.extend_from_slice(line.as_bytes());
        Ok(())
    }

    fn framing(&self) -> Framing {
        match self.encoder {
            Encoder::Avro(_) | Encoder::AvroConfluent(_) | Encoder::DebeziumAvro(..) => Framing::LengthPrefixed,
            Encoder::AvroFile(_) | Encoder::Parquet(_) => Framing::Whole,
            Encoder::Csv(_) => Framing::Rows,
            Encoder::Debezium(_) | Encoder::Json(_) | Encoder::Raw(_) => Framing::Lines,
        }
    }

    fn serialize_header(&mut self, _: &Row, out: &mut Vec<u8>) -> Result<(), FormatError> {
        if let Encoder::Csv(csv) = &self.encoder {
            self.line.clear();
            csv.header(&self.members, &mut self.line)?;
            out.extend_from_slice(self.line.as_bytes());
        }
        Ok(())
    }

    fn serialize_all(&mut self, rows: &[Row], out: &mut Vec<u8>) -> Result<(), FormatError> {
        let views: Vec<_> = rows.iter().map(|row| self.view(row)).collect();
        match &self.encoder {
            Encoder::AvroFile(avro) => avro.write_values(&views, out),
            Encoder::Parquet(parquet) => parquet.write_values(&views, out),
            _ => rows.iter().try_for_each(|row| self.serialize(row, out)),
        }
    }
}

//! `GET /openapi.json`: the table of operations as an OpenAPI document.

use axum::Json;
use serde_json::{Map, Value, json};

use crate::operations::{Body, OPERATIONS, Of, Operation};

/// What every operation may answer beside what was asked for.
const REFUSALS: [(&str, &str); 6] = [
    ("400", "the request is invalid"),
    ("404", "the resource does not exist"),
    ("409", "the request conflicts with the current state"),
    ("413", "the body is too large"),
    ("429", "too many operations or SQL sessions are open"),
    ("503", "no JobManager is the leader now; retry"),
];

pub(crate) async fn serve() -> Json<Value> {
    Json(document())
}

/// Flink's operations and ours, also those that are refused.
fn document() -> Value {
    let mut paths = Map::new();
    let mut add = |method: &str, path: &str, operation: Value| {
        let item = paths.entry(format!("/v1{path}")).or_insert_with(|| json!({}));
        if let Some(fields) = item.as_object_mut() {
            fields.insert(method.to_ascii_lowercase(), operation);
        }
    };
    for operation in OPERATIONS {
        add(operation.method, operation.path, described(operation));
    }
    json!({
        "openapi": "3.0.3",
        "info": {
            "title": "Perennial",
            "description": "Flink's REST API, with extensions for Perennial's replicated JobManagers.",
            "version": perennial_base::version::NUMBER,
            "license": { "name": "Apache 2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0.html" },
        },
        "paths": paths,
        "components": { "schemas": { "Errors": {
            "type": "object",
            "required": ["errors"],
            "properties": { "errors": { "type": "array", "items": { "type": "string" } } },
        } } },
    })
}

fn described(operation: &Operation) -> Value {
    let what = match (operation.refused(), operation.of) {
        (Some(reason), _) => format!("not served: {reason}"),
        (None, Of::Ours(what)) => what.to_owned(),
        (None, Of::Gateway) => "as in the SQL gateway of Flink 2.3".to_owned(),
        (None, _) => "as in Flink 1.20".to_owned(),
    };
    let errors = json!({ "application/json": { "schema": { "$ref": "#/components/schemas/Errors" } } });
    let mut responses: Map<String, Value> = REFUSALS
        .into_iter()
        .map(|(status, why)| (status.to_owned(), json!({ "description": why, "content": errors })))
        .collect();
    if operation.refused().is_none() {
        // An object, and for configurations a list of them.
        let answer = json!({ "description": what, "content": { "application/json": {} } });
        responses.insert(operation.success.to_string(), answer);
    }
    let parameter = |name: &str, place: &str| json!({ "name": name, "in": place, "schema": schema(name) });
    let in_path = operation.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let in_path = in_path.map(|name| with(parameter(name, "path"), json!({ "required": true })));
    let parameters: Vec<Value> =
        in_path.chain(operation.parameters.iter().map(|name| parameter(name, "query"))).collect();
    let described = json!({ "summary": what, "parameters": parameters, "responses": responses });
    match operation.body {
        Some(sent) => with(described, json!({ "requestBody": body(sent) })),
        None => described,
    }
}

fn body(body: Body) -> Value {
    let text = json!({ "type": "string" });
    let options = json!({ "type": "object", "additionalProperties": text });
    let planned = json!({
        "entryClass": text,
        "programArgsList": { "type": "array", "items": text },
        "parallelism": schema("parallelism"),
        "jobId": schema("jobid"),
        "flinkConfiguration": options,
    });
    let object = |properties: Value| {
        let schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
        json!({ "content": { "application/json": { "schema": schema } } })
    };
    match body {
        Body::Upload => {
            let file = json!({ "type": "string", "format": "binary" });
            let form = json!({ "type": "object", "required": ["jarfile"], "properties": { "jarfile": file } });
            json!({ "required": true, "content": { "multipart/form-data": { "schema": form } } })
        }
        Body::Session => object(json!({ "sessionName": text, "properties": options })),
        Body::Statement => object(json!({ "statement": text, "executionConfig": options })),
        Body::Plan => object(planned),
        Body::Run => object(with(
            planned,
            json!({
                "savepointPath": text,
                "allowNonRestoredState": { "type": "boolean" },
                "claimMode": { "type": "string", "enum": ["NO_CLAIM", "CLAIM"] },
            }),
        )),
    }
}

/// An object with the fields of another behind its own.
fn with(mut answer: Value, more: Value) -> Value {
    if let (Value::Object(fields), Value::Object(more)) = (&mut answer, more) {
        fields.extend(more);
    }
    answer
}

/// What a parameter looks like.
fn schema(name: &str) -> Value {
    match name {
        "jobid" | "vertexid" | "triggerid" | "datasetid" | "operatorid" => {
            json!({ "type": "string", "pattern": "^[0-9a-f]{32}$" })
        }
        "subtaskindex" | "attempt" | "checkpointid" | "maxExceptions" | "token" => {
            json!({ "type": "integer", "minimum": 0 })
        }
        "session" | "operation" => json!({ "type": "string", "format": "uuid" }),
        "rowFormat" => json!({ "type": "string", "enum": ["JSON", "PLAIN_TEXT"] }),
        "mode" => json!({ "type": "string", "enum": ["cancel"] }),
        "parallelism" => json!({ "type": "integer", "minimum": 1 }),
        "stale" | "allowNonRestoredState" => json!({ "type": "boolean" }),
        _ => json!({ "type": "string", "minLength": 1 }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_is_in_the_document() {
        let document = document();
        let paths = document["paths"].as_object().unwrap();
        let count: usize = paths.values().map(|item| item.as_object().unwrap().len()).sum();
        assert_eq!(count, OPERATIONS.len());
        let cancel = &paths["/v1/jobs/{jobid}"]["patch"];
        assert_eq!(
            (&cancel["parameters"][0]["name"], &cancel["parameters"][1]["name"]),
            (&json!("jobid"), &json!("mode"))
        );
        assert!(cancel["responses"]["202"].is_object() && cancel["responses"]["503"].is_object(), "{cancel}");
        let refused = &paths["/v1/jobs"]["post"];
        assert!(
            refused["responses"]["200"].is_null() && refused["summary"].as_str().unwrap().starts_with("not served")
        );
    }
}

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.math.BigDecimal;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.DataFile;
import org.apache.iceberg.FileFormat;
import org.apache.iceberg.FileScanTask;
import org.apache.iceberg.Files;
import org.apache.iceberg.HasTableOperations;
import org.apache.iceberg.ManifestContent;
import org.apache.iceberg.ManifestFiles;
import org.apache.iceberg.MetadataColumns;
import org.apache.iceberg.PartitionKey;
import org.apache.iceberg.ReachableFileUtil;
import org.apache.iceberg.Schema;
import org.apache.iceberg.Table;
import org.apache.iceberg.TableMetadata;
import org.apache.iceberg.UpdateSchema;
import org.apache.iceberg.catalog.Catalog;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.BaseDeleteLoader;
import org.apache.iceberg.data.DeleteLoader;
import org.apache.iceberg.data.GenericDeleteFilter;
import org.apache.iceberg.data.GenericFileWriterFactory;
import org.apache.iceberg.data.GenericRecord;
import org.apache.iceberg.data.IdentityPartitionConverters;
import org.apache.iceberg.data.InternalRecordWrapper;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.data.parquet.GenericParquetReaders;
import org.apache.iceberg.exceptions.CommitFailedException;
import org.apache.iceberg.exceptions.ValidationException;
import org.apache.iceberg.expressions.Evaluator;
import org.apache.iceberg.expressions.Expression;
import org.apache.iceberg.expressions.Expressions;
import org.apache.iceberg.expressions.Literal;
import org.apache.iceberg.hadoop.HadoopCatalog;
import org.apache.iceberg.io.FanoutDataWriter;
import org.apache.iceberg.io.FileIO;
import org.apache.iceberg.io.InputFile;
import org.apache.iceberg.io.OutputFile;
import org.apache.iceberg.io.OutputFileFactory;
import org.apache.iceberg.parquet.Parquet;
import org.apache.iceberg.parquet.ParquetSchemaUtil;
import org.apache.iceberg.rest.RESTCatalog;
import org.apache.iceberg.transforms.Transforms;
import org.apache.iceberg.types.Type;
import org.apache.iceberg.types.Types;
import org.apache.iceberg.util.ByteBuffers;
import org.apache.iceberg.util.DateTimeUtil;
import org.apache.iceberg.util.PartitionUtil;
import org.apache.parquet.hadoop.ParquetFileReader;
import org.apache.parquet.io.LocalInputFile;

/**
 * Reads and changes tables with Apache's library, as another engine would. src/iceberg/engines.rs describes the commands and the protocol.
 * It exits at the end of its input, so it cannot outlive a test.
 */
public final class Engine {
    /** Each attempt includes the library's own retries. */
    private static final int COMMIT_ATTEMPTS = 50;

    private final Map<String, Catalog> catalogs = new HashMap<>();
    /** By the location of each data file that a scan has seen. */
    private final Map<String, Long> firstRowIds = new HashMap<>();

    public static void main(String[] arguments) throws IOException {
        var engine = new Engine();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var output = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        try {
            for (String line; (line = input.readLine()) != null; ) {
                var words = List.of(line.split("\t", -1));
                var answer = engine.execute(words.get(0), words.get(1), words.get(2), words.subList(3, words.size()));
                output.println(answer.size());
                answer.forEach(output::println);
                output.flush();
            }
        } catch (Throwable error) {
            error.printStackTrace();
            // The library's threads would keep the process alive.
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private List<?> execute(String uri, String name, String command, List<String> arguments) throws IOException {
        var catalog = catalogs.computeIfAbsent(uri, Engine::connect);
        if (command.equals("exists")) {
            return List.of(catalog.tableExists(TableIdentifier.parse(name)));
        }
        var table = catalog.loadTable(TableIdentifier.parse(name));
        switch (command) {
            case "rows" -> {
                return rows(table, arguments);
            }
            case "status" -> {
                return status(table);
            }
            case "suits-duckdb" -> {
                return List.of(suitsDuckDb(table));
            }
            case "remove-orphans" -> {
                return List.of(removeOrphans(table, Long.parseLong(arguments.get(0))));
            }
            case "append" -> append(table, arguments);
            case "compact" -> compact(table);
            case "alter" -> commit(table, () -> alter(table, arguments));
            case "partition" -> commit(table, () -> {
                var term = Expressions.transform(arguments.get(2), Transforms.fromString(arguments.get(1)));
                table.updateSpec().addField(arguments.get(0), term).commit();
            });
            case "unpartition" -> commit(table, () -> {
                var update = table.updateSpec();
                var fields = table.spec().getFieldsBySourceId(table.schema().findField(arguments.get(0)).fieldId());
                fields.forEach(field -> update.removeField(field.name()));
                update.commit();
            });
            case "set" -> commit(table, () -> table.updateProperties().set(arguments.get(0), arguments.get(1)).commit());
            case "expire" -> commit(table, () -> table.expireSnapshots().expireOlderThan(Long.MAX_VALUE).cleanExpiredMetadata(true).commit());
            case "commit-and-expire" -> commit(table, () -> {
                var transaction = table.newTransaction();
                transaction.newFastAppend().commit();
                transaction.expireSnapshots().expireOlderThan(Long.MAX_VALUE).cleanExpiredMetadata(true).commit();
                transaction.commitTransaction();
            });
            default -> throw new IllegalArgumentException("unknown command: " + command);
        }
        return List.of();
    }

    private static Catalog connect(String uri) {
        if (uri.startsWith("file:")) {
            return new HadoopCatalog(new Configuration(), uri);
        }
        var catalog = new RESTCatalog();
        catalog.initialize("test", Map.of("uri", uri, "io-impl", LocalFiles.class.getName(), "header.X-Other-Engine", "Java"));
        return catalog;
    }

    /** A job commits several times a second, so the library's few retries can all meet a conflict. */
    private static void commit(Table table, Runnable change) {
        for (int attempt = 1; ; attempt++) {
            try {
                change.run();
                return;
            } catch (CommitFailedException conflict) {
                if (attempt == COMMIT_ATTEMPTS) {
                    throw conflict;
                }
                table.refresh();
            }
        }
    }

    private static TableMetadata metadata(Table table) {
        return ((HasTableOperations) table).operations().current();
    }

    private static List<?> status(Table table) {
        var snapshot = table.currentSnapshot();
        long dataFiles = 0;
        long deleteFiles = 0;
        long mergedFiles = 0;
        if (snapshot != null) {
            for (var manifest : snapshot.allManifests(table.io())) {
                if (manifest.content() == ManifestContent.DELETES) {
                    deleteFiles += manifest.addedFilesCount() + manifest.existingFilesCount();
                } else {
                    dataFiles += manifest.addedFilesCount() + manifest.existingFilesCount();
                    mergedFiles += manifest.existingFilesCount();
                }
            }
        }
        return List.of(metadata(table).formatVersion(), metadata(table).lastSequenceNumber(), dataFiles, deleteFiles, mergedFiles);
    }

    private static boolean suitsDuckDb(Table table) throws IOException {
        var fields = table.specs().values().stream().flatMap(spec -> spec.fields().stream());
        if (fields.anyMatch(field -> table.schema().findField(field.sourceId()) == null)) {
            return false;
        }
        for (var manifest : table.currentSnapshot().deleteManifests(table.io())) {
            try (var files = ManifestFiles.readDeleteManifest(manifest, table.io(), table.specs())) {
                for (var file : files) {
                    try (var reader = ParquetFileReader.open(new LocalInputFile(path(file.location())))) {
                        var keys = ParquetSchemaUtil.convert(reader.getFileMetaData().getSchema()).columns();
                        if (keys.stream().anyMatch(key -> !key.type().equals(table.schema().findType(key.fieldId())))) {
                            return false;
                        }
                    }
                }
            }
        }
        return true;
    }

    private List<String> rows(Table table, List<String> arguments) throws IOException {
        var names = arguments.get(0).equals("*")
                ? table.schema().columns().stream().map(Types.NestedField::name).toList()
                : List.of(arguments.get(0).split(", "));
        Expression filter = Expressions.alwaysTrue();
        if (arguments.size() > 1) {
            var operation = switch (arguments.get(2)) {
                case "=" -> Expression.Operation.EQ;
                case "<" -> Expression.Operation.LT;
                case ">" -> Expression.Operation.GT;
                default -> throw new IllegalArgumentException("unknown operator: " + arguments.get(2));
            };
            filter = Expressions.predicate(operation, arguments.get(1), literal(table.schema().findType(arguments.get(1)), arguments.get(3)));
        }
        var rows = new ArrayList<String>();
        scan(table, filter, row -> rows.add(names.stream().map(name -> text(field(row, name))).collect(Collectors.joining("|"))));
        return rows;
    }

    private static Object field(Record row, String name) {
        check(row.struct().field(name) != null, "no column " + name);
        return row.getField(name);
    }

    /** With the columns of row lineage, if the table has it. */
    private static Schema fullSchema(Table table) {
        return metadata(table).formatVersion() < 3 ? table.schema() : MetadataColumns.schemaWithRowLineage(table.schema());
    }

    /**
     * Reads the current snapshot, checks its row ids, and returns the data files. Unlike IcebergGenerics, it reads each delete file once
     * instead of once for each data file.
     */
    private List<DataFile> scan(Table table, Expression filter, Consumer<Record> consumer) throws IOException {
        var files = new ArrayList<DataFile>();
        var loader = new CachingLoader(table.io());
        var rowIds = new HashSet<Long>();
        var schema = fullSchema(table);
        // After an upgrade, rows have no ids until the next snapshot.
        var hasRowIds = table.currentSnapshot() != null && table.currentSnapshot().firstRowId() != null;
        try (var tasks = table.newScan().filter(filter).planFiles()) {
            for (var task : tasks) {
                var file = task.file();
                files.add(file);
                if (hasRowIds || firstRowIds.containsKey(file.location())) {
                    check(file.firstRowId() != null, "no first row id: " + file);
                    check(file.firstRowId() + file.recordCount() <= metadata(table).nextRowId(), "row ids above next-row-id: " + file);
                    var earlier = firstRowIds.put(file.location(), file.firstRowId());
                    check(earlier == null || earlier.equals(file.firstRowId()), "the first row id was " + earlier + ": " + file);
                }
                read(table, schema, task, loader, row -> {
                    if (hasRowIds) {
                        var id = (Long) row.getField(MetadataColumns.ROW_ID.name());
                        check(id != null && rowIds.add(id), "a missing or repeated row id: " + id);
                    }
                    consumer.accept(row);
                });
            }
        }
        return files;
    }

    private static void read(Table table, Schema schema, FileScanTask task, DeleteLoader loader, Consumer<Record> consumer) throws IOException {
        var deletes = new GenericDeleteFilter(table.io(), task, table.schema(), schema) {
            @Override
            protected DeleteLoader newDeleteLoader() {
                return loader;
            }
        };
        var required = deletes.requiredSchema();
        var constants = PartitionUtil.constantsMap(task, IdentityPartitionConverters::convertConstant);
        var reader = Parquet.read(table.io().newInputFile(task.file())).project(required).filter(task.residual());
        reader.createReaderFunc(stored -> GenericParquetReaders.buildReader(required, stored, constants));
        var residual = new Evaluator(required.asStruct(), task.residual());
        var internal = new InternalRecordWrapper(required.asStruct());
        try (var rows = deletes.filter(reader.build())) {
            for (var row : rows) {
                if (residual.eval(internal.wrap(row))) {
                    consumer.accept(row);
                }
            }
        }
    }

    /** Writes the rows under the current partition spec. */
    private static List<DataFile> write(Table table, Schema schema, List<Record> rows) throws IOException {
        var writers = new GenericFileWriterFactory.Builder(table).dataSchema(schema).dataFileFormat(FileFormat.PARQUET).build();
        var files = OutputFileFactory.builderFor(table, 0, 0).operationId(UUID.randomUUID().toString()).format(FileFormat.PARQUET).build();
        var writer = new FanoutDataWriter<>(writers, files, table.io(), Long.MAX_VALUE);
        try (writer) {
            var partition = new PartitionKey(table.spec(), schema);
            var internal = new InternalRecordWrapper(schema.asStruct());
            for (var row : rows) {
                partition.partition(internal.wrap(row));
                writer.write(row, table.spec(), partition);
            }
        }
        return writer.result().dataFiles();
    }

    private static void append(Table table, List<String> lines) throws IOException {
        var rows = new ArrayList<Record>();
        for (var line : lines) {
            var row = GenericRecord.create(table.schema());
            var values = line.split("\\|", -1);
            for (int index = 0; index < values.length; index++) {
                var type = table.schema().columns().get(index).type();
                var value = values[index].equals("null") ? null : literal(type, values[index]).value();
                row.set(index, IdentityPartitionConverters.convertConstant(type, value));
            }
            rows.add(row);
        }
        var files = write(table, table.schema(), rows);
        commit(table, () -> {
            var append = table.newAppend();
            files.forEach(append::appendFile);
            append.commit();
        });
    }

    /** The new files get the sequence number of the snapshot that was read, so that concurrent equality deletes apply to them. */
    private void compact(Table table) throws IOException {
        var start = table.currentSnapshot();
        var rows = new ArrayList<Record>();
        var oldFiles = scan(table, Expressions.alwaysTrue(), rows::add);
        if (oldFiles.isEmpty()) {
            return;
        }
        var newFiles = write(table, fullSchema(table), rows);
        commit(table, () -> {
            var rewrite = table.newRewrite().validateFromSnapshot(start.snapshotId()).dataSequenceNumber(start.sequenceNumber());
            oldFiles.forEach(rewrite::deleteFile);
            newFiles.forEach(rewrite::addFile);
            try {
                rewrite.commit();
            } catch (ValidationException error) {
                // The library's own retry misses the obsolete delete files of its first attempt if their manifests were merged meanwhile.
                var message = error.getMessage();
                if (message.startsWith("Missing required files") && oldFiles.stream().noneMatch(file -> message.contains(file.location()))) {
                    throw new CommitFailedException(error, "delete manifests were merged");
                }
                throw error;
            }
        });
    }

    /** Each change sees the names that the previous one left, and all of them are committed together. */
    private static void alter(Table table, List<String> changes) {
        var transaction = table.newTransaction();
        for (var change : changes) {
            var update = transaction.updateSchema().allowIncompatibleChanges();
            alter(update, transaction.table().schema(), change.split(" "));
            update.commit();
        }
        transaction.commitTransaction();
    }

    private static void alter(UpdateSchema update, Schema schema, String[] words) {
        var column = words[1];
        switch (words[0]) {
            case "add", "add-required" -> {
                var type = Types.fromPrimitiveString(words[2]);
                var initial = words.length > 3 ? literal(type, words[3]) : null;
                if (words[0].equals("add")) {
                    update.addColumn(column, type, initial);
                } else {
                    update.addRequiredColumn(column, type, initial);
                }
            }
            case "default" -> update.updateColumnDefault(column, literal(schema.findType(column), words[2]));
            case "rename" -> update.renameColumn(column, words[2]);
            case "drop" -> update.deleteColumn(column);
            case "widen" -> update.updateColumn(column, Types.fromPrimitiveString(words[2]));
            case "move-first" -> update.moveFirst(column);
            case "require" -> update.requireColumn(column);
            case "make-optional" -> update.makeColumnOptional(column);
            default -> throw new IllegalArgumentException("unknown change: " + Arrays.toString(words));
        }
    }

    private static int removeOrphans(Table table, long beforeMillis) throws IOException {
        var locations = new HashSet<>(ReachableFileUtil.metadataFileLocations(table, false));
        locations.add(ReachableFileUtil.versionHintLocation(table));
        for (var snapshot : table.snapshots()) {
            locations.add(snapshot.manifestListLocation());
            for (var manifest : snapshot.allManifests(table.io())) {
                if (locations.add(manifest.path())) {
                    try (var files = manifest.content() == ManifestContent.DATA
                            ? ManifestFiles.read(manifest, table.io(), table.specs())
                            : ManifestFiles.readDeleteManifest(manifest, table.io(), table.specs())) {
                        files.forEach(file -> locations.add(file.location()));
                    }
                }
            }
        }
        Set<Path> reachable = locations.stream().map(Engine::path).collect(Collectors.toSet());
        return removeOrphans(path(table.location()), reachable, beforeMillis);
    }

    /** A directory walk would fail if the job removed a file meanwhile. */
    private static int removeOrphans(Path directory, Set<Path> reachable, long beforeMillis) {
        int removed = 0;
        var files = directory.toFile().listFiles();
        for (var file : files == null ? new File[0] : files) {
            if (file.isDirectory()) {
                removed += removeOrphans(file.toPath(), reachable, beforeMillis);
            } else if (!file.isHidden() && !reachable.contains(file.toPath()) && file.lastModified() < beforeMillis && file.delete()) {
                removed++;
            }
        }
        return removed;
    }

    private static Literal<?> literal(Type type, String text) {
        Literal<?> literal = switch (type.typeId()) {
            case BOOLEAN -> Literal.of(Boolean.parseBoolean(text));
            case INTEGER, LONG, DATE, TIMESTAMP -> Literal.of(Long.parseLong(text));
            case FLOAT, DOUBLE -> Literal.of(Double.parseDouble(text));
            case DECIMAL -> Literal.of(new BigDecimal(text));
            case BINARY, FIXED -> Literal.of(HexFormat.of().parseHex(text));
            default -> Literal.of(text);
        };
        return literal.to(type);
    }

    private static String text(Object value) {
        if (value instanceof OffsetDateTime time) {
            return String.valueOf(DateTimeUtil.microsFromTimestamptz(time));
        } else if (value instanceof LocalDateTime time) {
            return String.valueOf(DateTimeUtil.microsFromTimestamp(time));
        } else if (value instanceof LocalDate date) {
            return String.valueOf(date.toEpochDay());
        } else if (value instanceof BigDecimal decimal) {
            return decimal.toPlainString();
        } else if (value instanceof ByteBuffer bytes) {
            return text(ByteBuffers.toByteArray(bytes));
        } else if (value instanceof byte[] bytes) {
            return HexFormat.of().formatHex(bytes);
        }
        return String.valueOf(value).replace("\n", "\\n");
    }

    /** Locations are not URL-encoded, although they have a scheme. */
    private static Path path(String location) {
        return Path.of(location.replaceFirst("^file:", ""));
    }

    private static void check(boolean condition, String message) {
        if (!condition) {
            throw new IllegalStateException(message);
        }
    }

    private static final class CachingLoader extends BaseDeleteLoader {
        private final Map<String, Object> cache = new HashMap<>();

        CachingLoader(FileIO io) {
            super(io::newInputFile);
        }

        @Override
        protected boolean canCache(long size) {
            return true;
        }

        @Override
        @SuppressWarnings("unchecked")
        protected synchronized <V> V getOrLoad(String key, Supplier<V> load, long size) {
            return (V) cache.computeIfAbsent(key, absent -> load.get());
        }
    }

    /** Without its native library, Hadoop's local file system starts a process for each file that it creates. */
    public static final class LocalFiles implements FileIO {
        @Override
        public InputFile newInputFile(String location) {
            return Files.localInput(path(location).toFile());
        }

        @Override
        public OutputFile newOutputFile(String location) {
            return Files.localOutput(path(location).toFile());
        }

        @Override
        public void deleteFile(String location) {
            path(location).toFile().delete();
        }

        @Override
        public Map<String, String> properties() {
            return Map.of();
        }
    }
}

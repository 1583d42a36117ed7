import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.UUID;
import java.util.stream.LongStream;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichMapFunction;
import org.apache.flink.api.common.state.ListState;
import org.apache.flink.api.common.state.ListStateDescriptor;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.api.common.typeinfo.PrimitiveArrayTypeInfo;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.sink2.Committer;
import org.apache.flink.api.connector.sink2.CommitterInitContext;
import org.apache.flink.api.connector.sink2.CommittingSinkWriter;
import org.apache.flink.api.connector.sink2.Sink;
import org.apache.flink.api.connector.sink2.SupportsCommitter;
import org.apache.flink.api.connector.sink2.WriterInitContext;
import org.apache.flink.api.java.tuple.Tuple2;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.GlobalConfiguration;
import org.apache.flink.core.io.SimpleVersionedSerializer;
import org.apache.flink.runtime.highavailability.HighAvailabilityServicesUtils;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.runtime.webmonitor.retriever.LeaderRetriever;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.shaded.jackson2.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.functions.source.legacy.RichParallelSourceFunction;

/**
 * The job of tidemill-bench-outage in Flink's DataStream API, with the same input, state and files. Its times come from
 * System.nanoTime, which reads the machine's monotonic clock.
 *
 * <p>usage: FlinkOutage submit|leader FOLDER; the folder has config.yaml, and `leader` prints the leader's REST address
 */
@SuppressWarnings("deprecation")
public final class FlinkOutage {
  private static final long SPLITS = 12;
  private static final long KEY_BYTES = 1000;

  /** Emits ids with their keys, as input.json lets them arrive. A split is its next id. */
  private static final class Records extends RichParallelSourceFunction<Tuple2<Long, Long>>
      implements CheckpointedFunction {
    private static final long serialVersionUID = 1;
    private static final long POLL_NANOS = 20_000_000;
    private final String folder;
    private final ArrayList<Long> splits = new ArrayList<>();
    private transient ListState<Long> stored;
    private volatile boolean isCancelled;

    Records(String folder) {
      this.folder = folder;
    }

    @Override
    public void initializeState(FunctionInitializationContext context) throws Exception {
      stored = context.getOperatorStateStore().getListState(new ListStateDescriptor<>("splits", Types.LONG));
      stored.get().forEach(splits::add);
      if (!context.isRestored()) {
        var task = getRuntimeContext().getTaskInfo();
        for (long split = task.getIndexOfThisSubtask(); split < SPLITS; split += task.getNumberOfParallelSubtasks()) {
          splits.add(split);
        }
      }
    }

    @Override
    public void snapshotState(FunctionSnapshotContext context) throws Exception {
      stored.update(splits);
    }

    @Override
    public void run(SourceContext<Tuple2<Long, Long>> out) throws Exception {
      var json = new ObjectMapper();
      while (!isCancelled) {
        var input = json.readTree(Path.of(folder, "input.json").toFile());
        long polled = System.nanoTime();
        while (System.nanoTime() - polled < POLL_NANOS) {
          emitArrived(input, out);
          Thread.sleep(2);
        }
      }
    }

    private void emitArrived(JsonNode input, SourceContext<Tuple2<Long, Long>> out) {
      long since = input.at("/since/secs").asLong() * 1_000_000_000 + input.at("/since/nanos").asLong();
      long micros = (System.nanoTime() - since) / 1000;
      long arrived = input.get("base").asLong() + micros * input.get("per_second").asLong() / 1_000_000;
      long keys = input.get("keys").asLong();
      long sweepFrom = input.get("sweep_from").asLong(Long.MAX_VALUE);
      synchronized (out.getCheckpointLock()) {
        for (int split = 0; split < splits.size(); split++) {
          for (long id = splits.get(split); id < arrived; id += SPLITS) {
            long randomKey = Long.remainderUnsigned(Measures.mix(id), keys / SPLITS) * SPLITS + id % SPLITS;
            out.collect(Tuple2.of(id, id < keys || id >= sweepFrom ? id % keys : randomKey));
            splits.set(split, id + SPLITS);
          }
        }
      }
    }

    @Override
    public void cancel() {
      isCancelled = true;
    }
  }

  /** Returns a record's word: its id, and its key's count. */
  private static final class CountPerKey extends RichMapFunction<Tuple2<Long, Long>, Long> {
    private static final long serialVersionUID = 1;
    private transient ValueState<Tuple2<Integer, long[]>> state;

    @Override
    public void open(OpenContext context) {
      var type = Types.<Tuple2<Integer, long[]>>TUPLE(Types.INT, PrimitiveArrayTypeInfo.LONG_PRIMITIVE_ARRAY_TYPE_INFO);
      state = getRuntimeContext().getState(new ValueStateDescriptor<>("count", type));
    }

    @Override
    public Long map(Tuple2<Long, Long> record) throws IOException {
      long[] ballast =
          LongStream.range(0, KEY_BYTES / 8).map(word -> Measures.mix(record.f1 * KEY_BYTES + word)).toArray();
      var stored = state.value() == null ? Tuple2.of(0, ballast) : state.value();
      if (!Arrays.equals(stored.f1, ballast)) {
        throw new IOException("the state of key " + record.f1 + " has other bytes than were stored");
      }
      int count = stored.f0 % 0xffff + 1;
      state.update(Tuple2.of(count, stored.f1));
      return record.f0 << 16 | count;
    }
  }

  private record Transactions(String folder) implements Sink<Long>, SupportsCommitter<String> {
    @Override
    public Writer createWriter(WriterInitContext context) {
      return new Writer(Path.of(folder, "prepared"));
    }

    @Override
    public Committer<String> createCommitter(CommitterInitContext context) {
      return new Publisher(folder);
    }

    @Override
    public SimpleVersionedSerializer<String> getCommittableSerializer() {
      return new FileNames();
    }
  }

  private static final class Writer implements CommittingSinkWriter<Long, String> {
    private final Path prepared;
    private final UUID name = UUID.randomUUID();
    private final ByteArrayOutputStream buffer = new ByteArrayOutputStream();
    private long transactions;

    Writer(Path prepared) {
      this.prepared = prepared;
    }

    @Override
    public void write(Long word, Context context) {
      if (buffer.size() == 0) {
        buffer.writeBytes(timeWord());
      }
      buffer.writeBytes(bytes(word));
    }

    @Override
    public Collection<String> prepareCommit() throws IOException {
      if (buffer.size() == 0) {
        return List.of();
      }
      transactions++;
      String file = name + "." + transactions;
      Files.write(prepared.resolve(file), buffer.toByteArray());
      buffer.reset();
      return List.of(file);
    }

    @Override
    public void flush(boolean isAtEnd) {}

    @Override
    public void close() {}
  }

  private record Publisher(String folder) implements Committer<String> {
    @Override
    public void commit(Collection<CommitRequest<String>> requests) throws IOException {
      for (var request : requests) {
        var prepared = Path.of(folder, "prepared", request.getCommittable());
        var committed = Path.of(folder, "output", request.getCommittable());
        if (!Files.exists(committed)) {
          Files.write(prepared, timeWord(), StandardOpenOption.APPEND);
          Files.move(prepared, committed);
        }
      }
    }

    @Override
    public void close() {}
  }

  private static final class FileNames implements SimpleVersionedSerializer<String> {
    @Override
    public int getVersion() {
      return 1;
    }

    @Override
    public byte[] serialize(String file) {
      return file.getBytes(StandardCharsets.UTF_8);
    }

    @Override
    public String deserialize(int version, byte[] bytes) {
      return new String(bytes, StandardCharsets.UTF_8);
    }
  }

  private static byte[] bytes(long word) {
    return ByteBuffer.allocate(Long.BYTES).order(ByteOrder.LITTLE_ENDIAN).putLong(word).array();
  }

  private static byte[] timeWord() {
    return bytes(System.nanoTime() / 1000 << 16);
  }

  private static void submit(Configuration settings, String folder) throws Exception {
    settings.setString("execution.target", "remote");
    var env = new StreamExecutionEnvironment(settings);
    env.addSource(new Records(folder))
        .keyBy(record -> record.f1, Types.LONG)
        .map(new CountPerKey())
        .sinkTo(new Transactions(folder));
    env.executeAsync("outage");
  }

  private static String leader(Configuration settings) throws Exception {
    var services = HighAvailabilityServicesUtils.createClientHAService(settings, Throwable::printStackTrace);
    var retriever = new LeaderRetriever();
    services.getClusterRestEndpointLeaderRetriever().start(retriever);
    return retriever.getLeaderFuture().get().f0;
  }

  public static void main(String[] arguments) throws Exception {
    var settings = GlobalConfiguration.loadConfiguration(arguments[1]);
    switch (arguments[0]) {
      case "submit" -> submit(settings, arguments[1]);
      case "leader" -> System.out.println(leader(settings));
      default -> throw new IllegalArgumentException("usage: FlinkOutage submit|leader FOLDER");
    }
    System.exit(0);
  }
}

import com.google.gson.Gson;
import com.google.protobuf.ByteString;
import corndogs.v1alpha1.Corndogs.CompleteTaskRequest;
import corndogs.v1alpha1.Corndogs.ExtendTaskRequest;
import corndogs.v1alpha1.Corndogs.FailTaskRequest;
import corndogs.v1alpha1.Corndogs.GetNextTaskRequest;
import corndogs.v1alpha1.Corndogs.ReleaseTaskRequest;
import corndogs.v1alpha1.Corndogs.SubmitTaskRequest;
import corndogs.v1alpha1.Corndogs.Task;
import corndogs.v1alpha1.Corndogs.UpdateTaskRequest;
import corndogs.v1alpha1.CorndogsServiceGrpc;
import corndogs.v1alpha1.CorndogsServiceGrpc.CorndogsServiceBlockingStub;
import corndogs.v1alpha1.Figures.GetQueueFiguresRequest;
import corndogs.v1alpha1.Queues.RetryBackoff;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;

/** The order pipeline of docs/guides/grpc.md, on generated stubs. */
public final class Orders {
  private static final Gson JSON = new Gson();
  private static final Metadata.Key<String> IDEMPOTENCY_KEY =
      Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER);
  private static final Map<String, Stage> STAGES = Map.of(
      "charge", new Stage("orders", "new", "charging", Orders::charge),
      "pack", new Stage("orders", "paid", "packing", Orders::pack),
      "notify", new Stage("receipts", "unsent", "sending", Orders::sendReceipt));

  private final CorndogsServiceBlockingStub stub;
  private volatile boolean stopping;

  private record Stage(String queue, String state, String workingState, Handler handler) {}

  private interface Handler {
    void handle(Orders orders, Task task) throws Exception;
  }

  /** The payload of a task in the queue `orders`. */
  private static final class Order {
    String id;
    List<String> items;
    int packed;

    static Order of(Task task) {
      return JSON.fromJson(task.getPayload().toStringUtf8(), Order.class);
    }

    ByteString toPayload() {
      return ByteString.copyFromUtf8(JSON.toJson(this));
    }
  }

  /** The task no longer belongs to this worker. */
  private static final class LeaseLost extends Exception {}

  /** The worker is shutting down. */
  private static final class Stopping extends Exception {}

  /** A permanent error, which a retry cannot fix. */
  private static final class Rejected extends Exception {
    Rejected(String message) {
      super(message);
    }
  }

  private Orders(ManagedChannel channel) {
    stub = CorndogsServiceGrpc.newBlockingStub(channel);
  }

  public static void main(String[] args) throws IOException, InterruptedException {
    var channel = connect(System.getenv().getOrDefault("CORNDOGS_ADDRESS", "127.0.0.1:5080"));
    var orders = new Orders(channel);
    try {
      if (args.length >= 2 && args[0].equals("submit")) {
        System.out.println(orders.submit(args[1], List.of(args).subList(2, args.length)).getUuid());
      } else if (args.length == 2 && args[0].equals("work") && STAGES.containsKey(args[1])) {
        orders.workUntilShutdown(STAGES.get(args[1]));
      } else if (args.length == 1 && args[0].equals("stats")) {
        orders.printStatistics();
      } else {
        System.err.println("usage: java -jar orders.jar submit ID ITEM... | work charge|pack|notify | stats");
        System.exit(2);
      }
    } finally {
      channel.shutdownNow();
    }
  }

  private static ManagedChannel connect(String address) throws IOException {
    try (var file = new InputStreamReader(Orders.class.getResourceAsStream("/service-config.json"), StandardCharsets.UTF_8)) {
      // gRPC requires all numbers as Double, which is how Gson parses them.
      @SuppressWarnings("unchecked")
      Map<String, ?> config = JSON.fromJson(file, Map.class);
      return ManagedChannelBuilder.forTarget(address).usePlaintext().defaultServiceConfig(config).enableRetry().build();
    }
  }

  /** A stub for one call. The service config's retries repeat its key. */
  private CorndogsServiceBlockingStub withKey(String key) {
    var metadata = new Metadata();
    metadata.put(IDEMPOTENCY_KEY, key);
    return stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(metadata));
  }

  private CorndogsServiceBlockingStub withNewKey() {
    return withKey(UUID.randomUUID().toString());
  }

  private static SubmitTaskRequest newTask(String queue, String state, ByteString payload) {
    return SubmitTaskRequest.newBuilder()
        .setQueue(queue)
        .setCurrentState(state)
        .setPayload(payload)
        .setClaimTimeout(30) // The lease, in seconds.
        .setMaxAttempts(5)
        .setRetryBackoff(RetryBackoff.newBuilder().setInitial(1).setCap(60))
        .build();
  }

  private Task submit(String id, List<String> items) {
    var order = new Order();
    order.id = id;
    order.items = items;
    return withKey("order-" + id).submitTask(newTask("orders", "new", order.toPayload())).getTask();
  }

  /** Makes a call on a claimed task. The call returns whether its response has a task. */
  private static void change(BooleanSupplier call) throws LeaseLost {
    try {
      if (!call.getAsBoolean()) {
        throw new LeaseLost();
      }
    } catch (StatusRuntimeException error) {
      if (error.getStatus().getCode() == Status.Code.FAILED_PRECONDITION) {
        throw new LeaseLost();
      }
      throw error;
    }
  }

  private void heartbeat(Task task) throws LeaseLost, Stopping {
    if (stopping) {
      throw new Stopping();
    }
    var request = ExtendTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    request.setCurrentState(task.getCurrentState()); // Detects an expired lease.
    change(() -> withNewKey().extendTask(request.build()).hasTask());
  }

  /** An empty payload keeps the task's payload. An omitted priority would become 0. */
  private void update(Task task, String state, ByteString payload) throws LeaseLost {
    var request = UpdateTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    request.setCurrentState(task.getCurrentState()).setNewState(state).setPayload(payload).setPriority(task.getPriority());
    change(() -> withNewKey().updateTask(request.build()).hasTask());
  }

  private void complete(Task task, CompleteTaskRequest.Builder request) throws LeaseLost {
    request.setUuid(task.getUuid()).setAttempt(task.getAttempt());
    change(() -> withNewKey().completeTask(request.build()).hasTask());
  }

  private void release(Task task) throws LeaseLost {
    var request = ReleaseTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    change(() -> withNewKey().releaseTask(request.setHasBegun(true).build()).hasTask());
  }

  private void fail(Task task, Exception error) throws LeaseLost {
    var message = error.getMessage() == null ? error.toString() : error.getMessage();
    var request = FailTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    request.setMessage(message.substring(0, Math.min(message.length(), 250))); // The limit is 1,024 bytes.
    request.setRetryAfter(error instanceof Rejected ? -1 : 0);
    change(() -> withNewKey().failTask(request.build()).hasTask());
  }

  private void charge(Task task) throws LeaseLost, Rejected {
    var order = Order.of(task);
    if (order.items.contains("yacht")) {
      throw new Rejected("card declined");
    }
    System.out.println("charged " + order.id);
    update(task, "paid", ByteString.EMPTY);
  }

  private void pack(Task task) throws LeaseLost, Stopping, InterruptedException {
    var order = Order.of(task);
    while (order.packed < order.items.size()) {
      heartbeat(task);
      Thread.sleep(100); // The work.
      System.out.println("packed " + order.id + " " + order.items.get(order.packed));
      order.packed++;
      update(task, task.getCurrentState(), order.toPayload());
    }
    var receipt = newTask("receipts", "unsent", ByteString.copyFromUtf8(order.id));
    complete(task, CompleteTaskRequest.newBuilder().setNextTask(receipt));
  }

  private void sendReceipt(Task task) throws LeaseLost {
    System.out.println("notified " + task.getPayload().toStringUtf8());
    complete(task, CompleteTaskRequest.newBuilder());
  }

  private void process(Task task, Handler handler) throws LeaseLost {
    try {
      // A retried claim returns its first response, whose lease may have ended since.
      heartbeat(task);
      handler.handle(this, task);
    } catch (LeaseLost | StatusRuntimeException error) {
      // A call that failed may have taken effect.
      throw error;
    } catch (Stopping stop) {
      release(task);
    } catch (Exception error) {
      fail(task, error);
    }
  }

  private void work(Stage stage) throws InterruptedException {
    var claim = GetNextTaskRequest.newBuilder()
        .setQueue(stage.queue())
        .setCurrentState(stage.state())
        .setOverrideCurrentState(stage.workingState())
        .setWorker(ManagementFactory.getRuntimeMXBean().getName())
        .setWaitMs(5000)
        .build();
    while (!stopping) {
      try {
        var response = withNewKey().getNextTask(claim);
        if (response.hasTask()) {
          process(response.getTask(), stage.handler());
        }
      } catch (LeaseLost lost) {
        System.err.println("lease lost");
      } catch (StatusRuntimeException error) {
        System.err.println("call failed: " + error.getMessage());
        Thread.sleep(1000);
      }
    }
  }

  /** After SIGTERM or SIGINT, the JVM exits when its hooks return, so the hook waits for the release. */
  private void workUntilShutdown(Stage stage) throws InterruptedException {
    var stopped = new CompletableFuture<Void>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      stopping = true;
      stopped.join();
    }));
    try {
      work(stage);
    } finally {
      stopped.complete(null);
    }
  }

  private void printStatistics() {
    var request = GetQueueFiguresRequest.newBuilder().setQueue("orders").build();
    for (var line : stub.getQueueFigures(request).getLinesList()) {
      var events = line.getEvents();
      System.out.printf(
          "%s: %d tasks, %d completed, %d failed%n", line.getState(), line.getLive(), events.getCompleted(), events.getFailed());
    }
  }
}

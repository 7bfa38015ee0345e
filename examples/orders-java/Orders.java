import com.google.gson.Gson;
import com.google.protobuf.ByteString;
import corndogs.v1alpha1.Corndogs.CompleteTaskRequest;
import corndogs.v1alpha1.Corndogs.CompleteTaskResponse;
import corndogs.v1alpha1.Corndogs.ExtendTaskRequest;
import corndogs.v1alpha1.Corndogs.ExtendTaskResponse;
import corndogs.v1alpha1.Corndogs.FailTaskRequest;
import corndogs.v1alpha1.Corndogs.FailTaskResponse;
import corndogs.v1alpha1.Corndogs.GetNextTaskRequest;
import corndogs.v1alpha1.Corndogs.ReleaseTaskRequest;
import corndogs.v1alpha1.Corndogs.ReleaseTaskResponse;
import corndogs.v1alpha1.Corndogs.SubmitTaskRequest;
import corndogs.v1alpha1.Corndogs.Task;
import corndogs.v1alpha1.Corndogs.UpdateTaskRequest;
import corndogs.v1alpha1.Corndogs.UpdateTaskResponse;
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
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import java.util.function.Supplier;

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

  /** A claimed task, and the `System.nanoTime()` at which the call that claimed it began. */
  private record Lease(Task task, long requestedAt) {}

  private interface Handler {
    /** Ends the task's stage. Returns the task that this has claimed, or null. */
    Lease handle(Orders orders, Task task, GetNextTaskRequest claim) throws Exception;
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
      return ManagedChannelBuilder.forTarget(address)
          .usePlaintext()
          .defaultServiceConfig(config)
          .enableRetry()
          // Close the connection to an unresponsive node within 15 seconds.
          .keepAliveTime(10, TimeUnit.SECONDS)
          .keepAliveTimeout(5, TimeUnit.SECONDS)
          .keepAliveWithoutCalls(true)
          // Retry even the largest request that the server accepts, also if several are in flight.
          .perRpcBufferLimit(17L << 20)
          .retryBufferSize(128L << 20)
          .build();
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

  /** Makes a call on a claimed task, and returns its response. */
  private static <R> R change(Supplier<R> call, Predicate<R> hasTask) throws LeaseLost {
    try {
      var response = call.get();
      if (!hasTask.test(response)) {
        throw new LeaseLost();
      }
      return response;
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
    change(() -> withNewKey().extendTask(request.build()), ExtendTaskResponse::hasTask);
  }

  /** The task keeps the state, the priority and the payload that the request omits. */
  private UpdateTaskResponse update(Task task, UpdateTaskRequest.Builder request) throws LeaseLost {
    request.setUuid(task.getUuid()).setAttempt(task.getAttempt());
    return change(() -> withNewKey().updateTask(request.build()), UpdateTaskResponse::hasTask);
  }

  private void checkpoint(Task task, ByteString payload) throws LeaseLost {
    update(task, UpdateTaskRequest.newBuilder().setPayload(payload));
  }

  /** Hands the task to its next stage, and claims another in the same call. Returns null if it got none. */
  private Lease move(Task task, String state, GetNextTaskRequest claim) throws LeaseLost {
    var request = UpdateTaskRequest.newBuilder().setNewState(state);
    if (!stopping) {
      request.setClaimNext(claim);
    }
    var now = System.nanoTime();
    var response = update(task, request);
    return response.hasClaimedTask() ? new Lease(response.getClaimedTask(), now) : null;
  }

  /** Completes the task, and claims another in the same call. Returns null if it got none. */
  private Lease complete(Task task, CompleteTaskRequest.Builder request, GetNextTaskRequest claim) throws LeaseLost {
    request.setUuid(task.getUuid()).setAttempt(task.getAttempt());
    if (!stopping) {
      request.setClaimNext(claim);
    }
    var now = System.nanoTime();
    var response = change(() -> withNewKey().completeTask(request.build()), CompleteTaskResponse::hasTask);
    return response.hasClaimedTask() ? new Lease(response.getClaimedTask(), now) : null;
  }

  private void release(Task task, boolean hasBegun) throws LeaseLost {
    var request = ReleaseTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    change(() -> withNewKey().releaseTask(request.setHasBegun(hasBegun).build()), ReleaseTaskResponse::hasTask);
  }

  private void fail(Task task, Exception error) throws LeaseLost {
    var message = error.getMessage() == null ? error.toString() : error.getMessage();
    var request = FailTaskRequest.newBuilder().setUuid(task.getUuid()).setAttempt(task.getAttempt());
    request.setMessage(message);
    request.setRetryAfter(error instanceof Rejected ? -1 : 0);
    change(() -> withNewKey().failTask(request.build()), FailTaskResponse::hasTask);
  }

  private Lease charge(Task task, GetNextTaskRequest claim) throws LeaseLost, Rejected {
    var order = Order.of(task);
    if (order.items.contains("yacht")) {
      throw new Rejected("card declined");
    }
    System.out.println("charged " + order.id);
    return move(task, "paid", claim);
  }

  private Lease pack(Task task, GetNextTaskRequest claim) throws LeaseLost, Stopping, InterruptedException {
    var order = Order.of(task);
    while (order.packed < order.items.size()) {
      heartbeat(task);
      Thread.sleep(100); // The work.
      System.out.println("packed " + order.id + " " + order.items.get(order.packed));
      order.packed++;
      checkpoint(task, order.toPayload());
    }
    var receipt = newTask("receipts", "unsent", ByteString.copyFromUtf8(order.id));
    return complete(task, CompleteTaskRequest.newBuilder().setNextTask(receipt), claim);
  }

  private Lease sendReceipt(Task task, GetNextTaskRequest claim) throws LeaseLost {
    System.out.println("notified " + task.getPayload().toStringUtf8());
    return complete(task, CompleteTaskRequest.newBuilder(), claim);
  }

  /** Returns the task to process next, or null. */
  private Lease process(Lease lease, Handler handler, GetNextTaskRequest claim) throws LeaseLost {
    var task = lease.task();
    if (stopping) {
      release(task, false);
      return null;
    }
    try {
      // A retried call returns its first response, whose lease may have ended since.
      if (System.nanoTime() - lease.requestedAt() > TimeUnit.SECONDS.toNanos(1)) {
        heartbeat(task);
      }
      return handler.handle(this, task, claim);
    } catch (LeaseLost | StatusRuntimeException error) {
      // A call that failed may have taken effect.
      throw error;
    } catch (Stopping stop) {
      release(task, true);
    } catch (Exception error) {
      fail(task, error);
    }
    return null;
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
        var now = System.nanoTime();
        var response = withNewKey().getNextTask(claim);
        var lease = response.hasTask() ? new Lease(response.getTask(), now) : null;
        while (lease != null) {
          lease = process(lease, stage.handler(), claim);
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

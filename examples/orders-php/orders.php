<?php

// The order pipeline of docs/guides/grpc.md, over HTTP and JSON.
// Responses omit fields that are 0 or empty, and have 64-bit integers as strings. Payloads are base64.

declare(strict_types=1);

const SERVICE = 'corndogs.v1alpha1.CorndogsService';
const MAX_TRIES = 5;
const DEADLINE_SECONDS = 10;
// Each stage's queue, waiting state, working state and handler.
const STAGES = [
    'charge' => ['orders', 'new', 'charging', 'charge'],
    'pack' => ['orders', 'paid', 'packing', 'pack_items'],
    'notify' => ['receipts', 'unsent', 'sending', 'notify'],
];

/** A call that has failed. `$status` is its gRPC code, such as `unavailable`. */
final class CallFailed extends Exception
{
    public function __construct(public readonly string $status, string $message)
    {
        parent::__construct("$status: $message");
    }
}

/** The task no longer belongs to this worker. */
final class LeaseLost extends Exception
{
}

/** The worker is shutting down. */
final class Stopping extends Exception
{
    public static bool $isRequested = false;
}

/** A claimed task, and the `hrtime(true)` at which the call that claimed it began. */
final class Lease
{
    public function __construct(public readonly array $task, public readonly int $requestedAt)
    {
    }
}

/** A permanent error, which a retry cannot fix. */
final class Rejected extends Exception
{
}

/** Sends one request to one node. */
function post(string $address, string $method, array $request, string $key): array
{
    $context = stream_context_create(['http' => [
        'method' => 'POST',
        'header' => [
            'content-type: application/json',
            "idempotency-key: $key",
            'connect-timeout-ms: ' . DEADLINE_SECONDS * 1000,
        ],
        'content' => json_encode($request, JSON_THROW_ON_ERROR | JSON_INVALID_UTF8_SUBSTITUTE),
        'timeout' => DEADLINE_SECONDS + 1,
        'ignore_errors' => true,
    ]]);
    $body = @file_get_contents("http://$address/" . SERVICE . "/$method", false, $context);
    $response = json_decode((string) $body, true);
    if (!is_array($response)) {
        throw new CallFailed('unavailable', "no valid response from $address");
    }
    if (explode(' ', $http_response_header[0])[1] !== '200') {
        throw new CallFailed($response['code'] ?? 'unknown', $response['message'] ?? $http_response_header[0]);
    }
    return $response;
}

/** Makes a call. Its retries go to the next node with the same key, so it takes effect only once. Reads ignore the key. */
function call(string $method, array $request, ?string $key = null): array
{
    static $node = 0;
    $addresses = explode(',', getenv('CORNDOGS_ADDRESS') ?: '127.0.0.1:5080');
    $key ??= bin2hex(random_bytes(16));
    for ($try = 1; ; $try++) {
        try {
            return post($addresses[$node], $method, $request, $key);
        } catch (CallFailed $error) {
            if (!in_array($error->status, ['unavailable', 'unknown', 'deadline_exceeded'], true) || $try === MAX_TRIES) {
                throw $error;
            }
            $node = ($node + 1) % count($addresses);
            usleep(random_int(200_000, 300_000) * 2 ** $try);
        }
    }
}

function new_task(string $queue, string $state, string $payload): array
{
    return [
        'queue' => $queue,
        'currentState' => $state,
        'payload' => base64_encode($payload),
        'claimTimeout' => 30, // The lease, in seconds.
        'maxAttempts' => 5,
        'retryBackoff' => ['initial' => 1, 'cap' => 60],
    ];
}

function submit(string $id, array $items): array
{
    $payload = json_encode(['id' => $id, 'items' => $items, 'packed' => 0], JSON_THROW_ON_ERROR);
    return call('SubmitTask', new_task('orders', 'new', $payload), "order-$id")['task'];
}

/** Makes a call on a claimed task, and returns its response. */
function change(array $task, string $method, array $fields): array
{
    try {
        $response = call($method, ['uuid' => $task['uuid'], 'attempt' => $task['attempt'], ...$fields]);
    } catch (CallFailed $error) {
        throw $error->status === 'failed_precondition' ? new LeaseLost() : $error;
    }
    if (!isset($response['task'])) {
        throw new LeaseLost();
    }
    return $response;
}

function is_stopping(): bool
{
    pcntl_signal_dispatch();
    return Stopping::$isRequested;
}

function heartbeat(array $task): void
{
    if (is_stopping()) {
        throw new Stopping();
    }
    change($task, 'ExtendTask', []);
}

function checkpoint(array $task, string $payload): void
{
    change($task, 'UpdateTask', ['payload' => base64_encode($payload)]);
}

function payload(array $task): string
{
    return base64_decode($task['payload'] ?? '');
}

/** Each handler returns the call that ends its stage, and that call's fields. */
function charge(array $task): array
{
    $order = json_decode(payload($task), true, flags: JSON_THROW_ON_ERROR);
    if (in_array('yacht', $order['items'], true)) {
        throw new Rejected('card declined');
    }
    echo "charged {$order['id']}\n";
    return ['UpdateTask', ['newState' => 'paid']];
}

function pack_items(array $task): array
{
    $order = json_decode(payload($task), true, flags: JSON_THROW_ON_ERROR);
    foreach (array_slice($order['items'], $order['packed']) as $item) {
        heartbeat($task);
        usleep(100_000); // The work.
        echo "packed {$order['id']} $item\n";
        $order['packed']++;
        checkpoint($task, json_encode($order, JSON_THROW_ON_ERROR));
    }
    return ['CompleteTask', ['nextTask' => new_task('receipts', 'unsent', $order['id'])]];
}

function notify(array $task): array
{
    echo 'notified ' . payload($task) . "\n";
    return ['CompleteTask', []];
}

/** Ends the stage, and claims another task in the same call. */
function finish(array $task, string $method, array $fields, ?array $claimNext): ?Lease
{
    if ($claimNext !== null && !is_stopping()) {
        $fields['claimNext'] = $claimNext;
    }
    $now = hrtime(true);
    $response = change($task, $method, $fields);
    return isset($response['claimedTask']) ? new Lease($response['claimedTask'], $now) : null;
}

/** Returns the task to process next. */
function process(Lease $lease, callable $handler, ?array $claimNext): ?Lease
{
    $task = $lease->task;
    if (is_stopping()) {
        change($task, 'ReleaseTask', ['hasBegun' => false]);
        return null;
    }
    try {
        // A retried call returns its first response, whose lease may have ended since.
        if (hrtime(true) - $lease->requestedAt > 1_000_000_000) {
            heartbeat($task);
        }
        [$method, $fields] = $handler($task);
        return finish($task, $method, $fields, $claimNext);
    } catch (LeaseLost | CallFailed $error) {
        // A call that failed may have taken effect.
        throw $error;
    } catch (Stopping) {
        change($task, 'ReleaseTask', ['hasBegun' => true]);
    } catch (Throwable $error) {
        change($task, 'FailTask', ['message' => $error->getMessage(), 'retryAfter' => $error instanceof Rejected ? -1 : 0]);
    }
    return null;
}

function work(string $stage): void
{
    foreach ([SIGTERM, SIGINT] as $signal) {
        pcntl_signal($signal, fn () => Stopping::$isRequested = true);
    }
    [$queue, $state, $workingState, $handler] = STAGES[$stage];
    $claim = [
        'queue' => $queue,
        'currentState' => $state,
        'overrideCurrentState' => $workingState,
        'worker' => gethostname() . '-' . getmypid(),
        'waitMs' => 5000,
    ];
    while (!is_stopping()) {
        try {
            $now = hrtime(true);
            $response = call('GetNextTask', $claim);
            // Servers up to 0.5.0 reject this field in JSON.
            $claimNext = in_array('claim_next', $response['capabilities'] ?? [], true) ? $claim : null;
            $lease = isset($response['task']) ? new Lease($response['task'], $now) : null;
            while ($lease !== null) {
                $lease = process($lease, $handler, $claimNext);
            }
        } catch (LeaseLost) {
            fwrite(STDERR, "lease lost\n");
        } catch (CallFailed $error) {
            fwrite(STDERR, "call failed: {$error->getMessage()}\n");
            sleep(1);
        }
    }
}

function print_statistics(): void
{
    foreach (call('GetQueueFigures', ['queue' => 'orders'])['lines'] ?? [] as $line) {
        $counts = [$line['live'] ?? 0, $line['events']['completed'] ?? 0, $line['events']['failed'] ?? 0];
        printf("%s: %d tasks, %d completed, %d failed\n", $line['state'], ...$counts);
    }
}

if ($argc >= 3 && $argv[1] === 'submit') {
    echo submit($argv[2], array_slice($argv, 3))['uuid'] . "\n";
} elseif ($argc === 3 && $argv[1] === 'work' && isset(STAGES[$argv[2]])) {
    work($argv[2]);
} elseif ($argc === 2 && $argv[1] === 'stats') {
    print_statistics();
} else {
    fwrite(STDERR, "usage: php orders.php submit ID ITEM... | work charge|pack|notify | stats\n");
    exit(2);
}

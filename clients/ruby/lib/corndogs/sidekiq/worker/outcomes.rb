# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Stores the outcomes of attempts, and waits for the server if necessary.
    class Outcomes
      include Completions

      # A proxy's error or an expired token says nothing about the outcome, unless the error concerns its size.
      RETRIED_CODES = [nil, "unauthenticated"].freeze
      MAX_DELAY = 365 * 86_400

      def initialize(leases)
        @leases = leases
        # A crash repeats the jobs in this queue, so it is bounded.
        @completions = SizedQueue.new(MAX_BATCH)
        @thread = Background.repeat("completions") { complete_batch }
      end

      def close = @thread.kill
      def complete(lease, result) = @completions << [lease, lease.target.update(result)]

      # A worker that waited for capacity in its own queue would never free any.
      def continue(lease, successor)
        finish(lease) do
          response = call("FinishAttempt", { complete: lease.target, tasks: [successor], exceedsMaxWaiting: true })
          lease.finish_log(completed: true) if response["isFinished"]
        end
      end

      def retry(lease, error, request)
        # A task cannot be moved once it is running again.
        due_at = [Clock.seconds(request[:notBefore]), Clock.wall + (moves?(lease, request) ? 1 : 0)].max
        finish(lease, error, retryAfter: delay(request).clamp(1, MAX_DELAY)) do
          failed = fail_task(lease, error, payload: request[:payload], retryAt: Clock.due_time(due_at))
          move(lease.task, request[:queue]) if failed && moves?(lease, request)
        end
      end

      # Keeps the task if possible, and with it its labels, priority and dependents.
      def postpone(lease, request)
        return continue(lease, request) if moves?(lease, request) || delay(request) > MAX_DELAY

        fields = { notTried: true, retryAfter: [delay(request), 1].max, message: "the job continues later" }
        finish(lease) { call("FailTask", lease.target.update(fields, request.slice(:payload))) }
      end

      def kill(lease, error, payload = "")
        finish(lease, error, retryAfter: -1) { fail_task(lease, error, payload:, retryAfter: -1) }
      end

      # The failure comes first, so that the history and the statistics have the error. It is a retry, because a death would
      # count as one. A crash before the cancellation thus repeats the job, unless it has no attempt left.
      def discard(lease, error)
        retry_at = Clock.due_time(Clock.wall + Sidekiq.settings.lease)
        fields, state = lease.task.last_attempt? ? [{ retryAfter: -1 }, "dead"] : [{ retryAt: retry_at }, "submitted"]
        finish(lease, error, retryAfter: -1) do
          failed = call("FinishAttempt", { fail: failure(lease, error, **fields) })["isFinished"]
          call("CancelTask", lease.target.except(:handler).update(currentState: state)) if failed
        end
      end

      # For failures outside Sidekiq's retry policy.
      def back_off(lease, error) = finish(lease) { fail_task(lease, error) }

      def release(lease, **cause)
        # If the task was canceled or requeued meanwhile, the server waits for this report.
        target = lease.started? ? lease.target : lease.target(state: "HANDLER_STATE_ENDED")
        finish(lease) { call("ReleaseTask", target.update(hasBegun: lease.started?, **cause)) }
      end

      private

      def moves?(lease, request) = request[:queue] != Sidekiq.settings.server_queue(lease.task.queue)
      def delay(request) = (Clock.seconds(request[:notBefore]) - Clock.wall).ceil

      # If the server rejects the outcome, such as an oversized payload, a plain failure takes its place.
      def finish(lease, error = nil, **fallback)
        yield
      rescue Rejected => e
        handle_rejection(lease, e, error || e, **fallback)
      ensure
        lease.finish_log(completed: false)
        @leases.delete(lease)
      end

      def handle_rejection(lease, rejection, error, **fallback)
        ::Sidekiq.logger.warn("Cannot store the outcome of job #{lease.task.jid}: #{rejection.message}") unless lease.revoked?
        fail_task(lease, error, **fallback) unless rejection.reason == "lease_lost"
      rescue Rejected => e
        Background.warn(e.message)
      end

      def fail_task(...) = call("FailTask", failure(...)).key?("task")

      def failure(lease, error, **fields)
        policy = fields.key?(:retryAt) ? {} : { fallbackBackoff: {}, **lease.task.fallback }
        lease.target.update(Report.failure(error), policy, fields)
      end

      def move(task, queue)
        Sidekiq.queues.register([queue], retry_for: Float::INFINITY)
        filter = { uuids: [task.uuid], queue: Sidekiq.settings.server_queue(task.queue) }
        skipped = call("UpdateTasks", { target: { filter: }, newQueue: queue })["skipped"]
        raise Rejected, skipped.keys.join(", ") if skipped
      rescue Rejected => e
        ::Sidekiq.logger.error("Job #{task.jid} retries in #{task.queue} instead of #{queue}: #{e.message}")
      end

      def call(name, request)
        Sidekiq.cluster.call(name, request, retry_for: Float::INFINITY)
      rescue Rejected => e
        return {} if e.mismatch?
        raise if e.too_large? || !RETRIED_CODES.include?(e.code)

        Background.warn(e.message)
        sleep 0.5
        retry
      end
    end
  end
end

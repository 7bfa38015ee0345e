# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Submits jobs as tasks.
    module Submits
      # Sidekiq's retries use none of these attempts, so they limit crashes.
      MAX_ATTEMPTS = 10
      DEFAULTS = {
        currentState: "submitted", maxAttempts: MAX_ATTEMPTS, queueMaxAttempts: true,
        retryBackoff: { initial: 1, cap: 300, jitterPercent: 50 }, queueRetryBackoff: true
      }.freeze
      DEAD = { currentState: "dead", autoTargetState: "submitted", timeout: -1, uniqueKey: "", notBefore: 0 }.freeze
      HEADERS = { "corndogs-payload-placeholder" => "omitted" }.freeze
      BATCH_TASKS = 1000
      BATCH_BYTES = 1 << 20

      class << self
        # A duplicate gets the jid of the job that has its unique key.
        def push(jobs, retry_for: nil)
          tasks = submit(jobs.map { |job| request(job, retry_for:) }, retry_for:)
          jobs.zip(tasks) do |job, task|
            job["jid"] = task.jid if job["corndogs"]
            job["enqueued_at"] = Clock.job_time(task.submitted_at) unless job["at"]
          end
        end

        def submit(requests, retry_for: nil)
          batches(requests).flat_map { |tasks| submit_batch(tasks, retry_for) }
        end

        def request(job, retry_for: :until_shutdown)
          stored = job.except("at", "enqueued_at")
          request = DEFAULTS.merge(queue: Sidekiq.settings.server_queue(job["queue"] || "default"), metadata: {})
          request.update(JobOptions.fields(stored["corndogs"] = JobOptions.resolve(job), job)) if job["corndogs"]
          request[:metadata].update(labels(job, request[:queue], retry_for))
          request[:notBefore] = Clock.due_time(job["at"]) if job["at"].to_f > Clock.wall
          request.update(payload: Payload.encode(stored))
        end

        # A dead task has no unique key.
        def dead(request) = request.except(:uniqueMode).merge(DEAD)

        def batches(requests)
          bytes = 0
          requests.each_with_object([]) do |request, batches|
            bytes += request[:payload].bytesize
            next batches.last << request if batches.any? && batches.last.size < BATCH_TASKS && bytes <= BATCH_BYTES

            bytes = request[:payload].bytesize
            batches << [request]
          end
        end

        # A proxy may have a lower size limit than the server. Returns nil if smaller batches would not help.
        def halves(batch, error)
          batch.each_slice((batch.size + 1) / 2) if error.too_large? && batch.size > 1
        end

        private

        def submit_batch(tasks, retry_for)
          Sidekiq.queues.register(tasks.map { |task| task[:queue] }, retry_for:)
          response = Sidekiq.cluster.call("SubmitTasks", { tasks: }, retry_for:, headers: HEADERS)
          response["tasks"].map { |fields| Task.new(fields) }
        rescue Rejected => e
          (halves(tasks, e) || raise).flat_map { |half| submit_batch(half, retry_for) }
        end

        def labels(job, queue, retry_for)
          name = (job["wrapped"] || job["class"]).to_s
          data = Payload.active_job(job)
          labels = { "function" => name, Task::JID => job["jid"]&.to_s, "active_job_id" => data&.fetch("job_id")&.to_s }
          mail = data && Sidekiq.mail_functions.of(name, data["arguments"], queue, retry_for:)
          labels.update("function" => mail, Task::CLASS => name) if mail
          labels.compact
        end
      end
    end
  end
end

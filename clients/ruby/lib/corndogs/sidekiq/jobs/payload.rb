# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Converts between payloads and job hashes. If a task and its payload disagree, the task is right.
    module Payload
      RETRY_FIELDS = %w[retry_count failed_at retried_at discarded_at error_class error_message error_backtrace].freeze
      # Identifies the application of a job that an operator has moved to any queue.
      PREFIX = "corndogs_prefix"

      class Invalid < Error; end

      class << self
        def encode(job)
          prefix = Sidekiq.settings.queue_prefix
          [::Sidekiq.dump_json(prefix.empty? ? job : job.merge(PREFIX => prefix))].pack("m0")
        end

        def prefix(task)
          value = parse(task.payload)
          value[PREFIX] if job?(value)
        rescue Invalid
          nil
        end

        def decode(task)
          value = parse(task.payload)
          job = job?(value) ? value.except(PREFIX) : PlainTask.to_job(task, value)
          restart(job) if task.restarted?
          job["created_at"] ||= Clock.job_time(task.submitted_at)
          job.update("jid" => task.jid, "queue" => task.queue, "enqueued_at" => Clock.job_time(task.due_at))
        end

        def job?(value) = value.is_a?(Hash) && value["class"].is_a?(String) && value["args"].is_a?(Array)

        # The serialized Active Job that a job wraps.
        def active_job(job)
          data = job["args"].first
          data if job["class"].to_s.include?("ActiveJob::") && data.is_a?(Hash) && data.key?("job_class") && data.key?("job_id")
        end

        private

        def parse(text)
          raise Invalid, "the payload is not UTF-8" unless text.valid_encoding?

          text.empty? ? [] : ::Sidekiq.load_json(text)
        rescue JSON::ParserError
          raise Invalid, "the payload is not JSON"
        end

        def restart(job)
          RETRY_FIELDS.each { |name| job.delete(name) }
          active_job(job)&.update("executions" => 0, "exception_executions" => {})
        end
      end
    end
  end
end

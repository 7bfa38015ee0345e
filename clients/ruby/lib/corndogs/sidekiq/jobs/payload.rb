# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Converts between payloads and job hashes. If a task and its payload disagree, the task is right.
    module Payload
      RETRY_FIELDS = %w[retry_count failed_at retried_at discarded_at error_class error_message error_backtrace].freeze

      class Invalid < Error; end

      class << self
        def encode(job) = [::Sidekiq.dump_json(job)].pack("m0")

        def decode(task)
          value = parse(task.payload)
          job = job?(value) ? value : PlainTask.to_job(task, value)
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

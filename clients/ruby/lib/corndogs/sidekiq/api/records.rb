# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Presents tasks as the records of Sidekiq's API.
    module Records
      class << self
        def queued(task)
          ::Sidekiq::JobRecord.new(::Sidekiq.dump_json(job(task)), task.queue).tap { |record| record.corndogs_task = task }
        end

        def sorted(set, task)
          job = job(task)
          job = set.name == "schedule" ? job.except("enqueued_at") : failure(task).merge(job)
          entry = ::Sidekiq::SortedEntry.new(set, score(task), ::Sidekiq.dump_json(job))
          entry.corndogs_task = task
          entry
        end

        def score(task) = task.state == "dead" ? task.updated_at : task.due_at

        # Sidekiq's pages need these fields, which only its own retries write.
        def failure(task)
          type, message = /\A(?:([A-Z][\w:]*): )?(.*)/m.match(task.last_error).captures
          time = Clock.job_time(task.updated_at)
          count = [task.failed_attempts - 1, 0].max
          { "error_class" => type.to_s, "error_message" => message, "failed_at" => time, "retry_count" => count }
            .merge(count.positive? ? { "retried_at" => time } : {})
        end

        private

        # A task that cannot run is still listed, so that it can be deleted.
        def job(task)
          Payload.decode(task)
        rescue Payload::Invalid, PlainTask::UnknownClass
          time = Clock.job_time(task.submitted_at)
          {
            "class" => task.function.to_s, "args" => [task.payload.scrub], "jid" => task.jid, "queue" => task.queue,
            "created_at" => time, "enqueued_at" => time
          }
        end
      end
    end
  end
end

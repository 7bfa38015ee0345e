# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # Sidekiq::SortedEntry changes its task in one step, so that a crash cannot lose the job.
      module SortedEntry
        def delete = stored? ? with_task { |task| parent.corndogs_tasks.delete(task) } : super
        def add_to_queue = stored? ? change(**run_now) : super

        # As on Redis, this attempt doesn't count as a retry.
        def retry
          return super unless stored?

          with_task do |task|
            job = Payload.decode(task)
            payload = Payload.encode(job.merge("retry_count" => job["retry_count"] - 1)) if job["retry_count"]
            change(**run_now, **{ payload: }.compact)
          rescue Payload::Invalid, PlainTask::UnknownClass
            add_to_queue
          end
        end

        def reschedule(time)
          return super unless stored?
          raise Unsupported, "Sidekiq::SortedEntry#reschedule is not supported for dead jobs" if parent.name == "dead"

          @score = time.to_f if change(dueTime: Clock.due_time(time))
        end

        def kill(**options)
          return super unless stored?

          change(newState: "dead", autoTargetState: "submitted").tap { |killed| DeadSet.notify(item, options) if killed }
        end

        private

        def stored? = parent.is_a?(JobSet)
        def run_now = parent.name == "dead" ? { newState: "submitted" } : { dueTime: 0 }
        def change(**changes) = with_task { |task| parent.corndogs_tasks.update(task, **changes) }

        def with_task
          task = corndogs_task || parent.corndogs_tasks.find(jid).first
          !task.nil? && yield(task)
        end
      end
    end
  end
end

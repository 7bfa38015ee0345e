# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # Sidekiq::SortedEntry changes its task in one step, so that a crash cannot lose the job.
      module SortedEntry
        def delete = delete_task
        def add_to_queue = change(**run_now)

        # As on Redis, this attempt doesn't count as a retry.
        def retry
          with_task do |task|
            job = Payload.decode(task)
            payload = Payload.encode(job.merge("retry_count" => job["retry_count"] - 1)) if job["retry_count"]
            change(**run_now, **{ payload: }.compact)
          rescue Payload::Invalid, PlainTask::UnknownClass
            add_to_queue
          end
        end

        def reschedule(time)
          raise Unsupported, "Sidekiq::SortedEntry#reschedule is not supported for dead jobs" if parent.name == "dead"

          @score = time.to_f if change(dueTime: Clock.due_time(time))
        end

        def kill(**options)
          @is_killed = change(newState: "dead", autoTargetState: "submitted")
          remove_job { DeadSet.notify(item, options) } if @is_killed
          @is_killed
        end

        private

        # Other gems patch this method to release the job's locks.
        def remove_job = (yield value if @is_killed || delete_task)

        def delete_task = with_task { |task| parent.corndogs_tasks.delete(task) }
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

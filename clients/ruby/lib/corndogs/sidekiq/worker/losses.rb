# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Finds out why a running job has lost its lease, logs that, and interrupts the job if necessary.
    module Losses
      TIME_LIMIT_EXCEEDED = "the attempt exceeded its queue's time limit"

      # Only an operator's action or the queue's time limit interrupts a job. After an expiry, its completion may still count.
      def self.explain(lease)
        found = Sidekiq.cluster.call("GetTask", { uuid: lease.task.uuid })
        task = Task.new(found.fetch("task", {}))
        if found["status"] == "canceled" || task.requeued_at > lease.task.requeued_at
          ::Sidekiq.logger.warn("Interrupting job #{lease.task.jid}, which was canceled or requeued")
          lease.revoke
        elsif (limit = task.exceeded_time_limit(lease.task.attempt))
          time_out(lease, "#{TIME_LIMIT_EXCEEDED} of #{limit}s")
        else
          Background.warn("Job #{lease.task.jid} has lost its lease, and may also run elsewhere")
        end
      end

      # The stack at which the attempt before this delivery exceeded its queue's time limit.
      def self.hung_stack(task)
        return unless task.exceeded_time_limit(task.attempt - 1)

        Sidekiq.cluster.call("GetTask", { uuid: task.uuid }).dig("errorDetails", "stackTrace")&.lines(chomp: true)
      rescue Error
        nil
      end

      # The job's outcome repeats this failure, but a job that ignores the interruption may never have one.
      def self.time_out(lease, message)
        ::Sidekiq.logger.warn("Interrupting job #{lease.task.jid}: #{message}")
        lease.time_out(message)
        Sidekiq.cluster.call("FailTask", lease.target.update(Report.failure(lease.overrun)))
      rescue Rejected => e
        raise unless e.code == "failed_precondition"
      ensure
        context = { context: "Job exceeded its queue's time limit", job: Payload.decode(lease.task) }
        ::Sidekiq.default_configuration.handle_exception(lease.overrun, context)
      end
      private_class_method :time_out
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Finds out why a running job has lost its lease, logs that, and interrupts the job if necessary.
    module Losses
      # The server's error at a queue's time limit begins with this text.
      TIME_LIMIT_EXCEEDED = "the attempt exceeded its queue's time limit"

      # Only an operator's action or the queue's time limit interrupts a job. After an expiry, its completion may still count.
      def self.explain(lease)
        found = Sidekiq.cluster.call("GetTask", { uuid: lease.task.uuid })
        if found["status"] == "canceled" || Task.new(found.fetch("task", {})).requeued_at > lease.task.requeued_at
          ::Sidekiq.logger.warn("Interrupting job #{lease.task.jid}, which was canceled or requeued")
          lease.revoke
        elsif (error = time_limit_error(lease.task))
          ::Sidekiq.logger.warn("Interrupting job #{lease.task.jid}: #{error}")
          lease.revoke
        else
          Background.warn("Job #{lease.task.jid} has lost its lease, and may also run elsewhere")
        end
      end

      # The task's last error may belong to another attempt.
      def self.time_limit_error(task)
        transitions = Sidekiq.cluster.call("GetTaskHistory", { uuid: task.uuid }).fetch("transitions", [])
        errors = transitions.filter_map { |each| each["error"] if each["attempt"].to_i == task.attempt }
        errors.find { |error| error.start_with?(TIME_LIMIT_EXCEEDED) }
      end
      private_class_method :time_limit_error
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # What a running job enqueues in its own place. It is stored with the attempt's outcome instead of immediately.
    class Successor
      # A job that raises one of these continues later, and has not failed.
      INTERRUPTIONS = %w[Sidekiq::Job::Interrupted ActiveJob::Continuation::Interrupt].freeze

      # `kind` is nil, or:
      # - :retry, the same job after `error`;
      # - :postponement, the same job without a failure;
      # - :next, a job with the same unique key, which the server would drop as a duplicate of the running one.
      attr_reader :kind, :request, :error

      def initialize(task, job)
        @task = task
        @job = job
      end

      def active_job?(job_id) = !job_id.nil? && job_id == Payload.active_job(@job)&.fetch("job_id")

      # Returns whether the pushed job is the successor. `rescued` is the exception that its thread is handling.
      def adopt(pushed, rescued)
        return false if kind

        same_job?(pushed) ? repeat(pushed, rescued) : follow(pushed)
        !kind.nil?
      end

      private

      def same_job?(pushed)
        pushed.slice("class", "jid") == @job.slice("class", "jid") || active_job?(Payload.active_job(pushed)&.fetch("job_id"))
      end

      def repeat(pushed, rescued)
        # Active Job doesn't know that an operator has moved the task.
        pushed["queue"] = @task.queue if pushed["queue"] == Payload.active_job(@job)&.fetch("queue_name", nil)
        # The task keeps its options. Their lambda might fail just as the job did.
        @request = Submits.request(pushed.update("jid" => @task.jid).except("corndogs").update(@job.slice("corndogs")))
        @request.delete(:uniqueMode)
        @error = rescued unless INTERRUPTIONS.include?(rescued.class.name)
        @kind = @error ? :retry : :postponement
      end

      def follow(pushed)
        return unless @task.unique_key && pushed["corndogs"] && pushed["queue"] == @task.queue

        request = Submits.request(pushed.update("corndogs" => JobOptions.resolve(pushed)))
        # In the other modes, the server keeps the new job behind the running one.
        return if request[:uniqueKey] != @task.unique_key || request[:uniqueMode]

        @request = request
        @kind = :next
      end
    end
  end
end

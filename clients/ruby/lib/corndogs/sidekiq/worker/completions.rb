# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The part of Outcomes that sends completions in batches.
    module Completions
      MAX_BATCH = 100

      private

      def complete_batch
        batch = [@completions.pop]
        batch << @completions.pop until @completions.empty? || batch.size == MAX_BATCH
        batch.zip(call("CompleteTasks", { tasks: batch.map(&:last) })["results"]) do |(lease, request), result|
          finish(lease) { lease.finish_log(completed: completed?(lease, request, result)) }
        end
      rescue Rejected
        batch.each { |lease, request| finish(lease) { lease.finish_log(completed: complete_alone(request).key?("task")) } }
      end

      # The result for a canceled task has neither an error nor a task, and a moved task is no error of the job either.
      def completed?(lease, request, result)
        return result.key?("task") if result["code"].nil? || result["reason"] == Rejected::MISMATCH
        return true if result["reason"] == "lease_lost" && complete_late(lease, request)

        raise Rejected.new(result["message"], nil, result["reason"])
      end

      # A failure would repeat a job that has succeeded.
      def complete_alone(request)
        call("CompleteTask", request)
      rescue Rejected => e
        raise unless e.too_large? && request.key?(:result)

        call("CompleteTask", request.except(:result).update(resultMissing: "the result exceeds a request size limit"))
      end

      # The next attempt would freeze its worker too, and so would each further one.
      def complete_late(lease, request)
        return false unless @leases.frozen_since?(lease.received_at)

        task = Task.new(call("GetTask", { uuid: lease.task.uuid }).fetch("task", {}))
        return false unless task.lease_expired? && task.requeued_at == lease.task.requeued_at && task.state != "dead"

        call("CompleteTask", { uuid: task.uuid, currentState: task.state, **request.slice(:result, :resultMissing) }).key?("task")
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Takes the place of the Redis connection in Sidekiq's retry code, and records where that puts a failed job.
    class RetryDecision
      # "retry", "dead", or nil if Sidekiq has discarded the job.
      attr_reader :set, :request

      def zadd(set, score, json)
        job = ::Sidekiq.load_json(json)
        queue = Sidekiq.settings.server_queue(job["queue"])
        @request = { queue:, notBefore: Clock.due_time(score.to_f), payload: Payload.encode(job) }
        @set = set
      end

      def multi = yield(self)

      # The queue's dead retention replaces the trimming of the dead set.
      def zremrangebyscore(*) = nil
      def zremrangebyrank(*) = nil
    end
  end
end

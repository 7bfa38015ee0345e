# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Lets sidekiq-throttled decide about a claimed job, as its patch of Sidekiq's fetcher does. Its counters stay in Redis.
    class Throttling
      # The gem would push a throttled job to a list in Redis.
      module Strategy
        private

        def re_enqueue_throttled(work, queue) = work.is_a?(Throttling) ? work.postpone(queue) : super
      end

      class << self
        def loaded? = !defined?(::Sidekiq::Throttled::Strategy).nil?
        def install = loaded? && ::Sidekiq::Throttled::Strategy.prepend(Strategy)

        # The server's names of the queues that the gem has paused, because it has throttled their jobs repeatedly.
        def cooling_queues
          keys = (::Sidekiq::Throttled.cooldown&.queues if loaded?).to_a
          keys.map { |key| Sidekiq.settings.server_queue(key.delete_prefix("queue:")) }
        end
      end

      # The gem treats this object as Sidekiq's unit of work, with `job`, `queue` and `acknowledge`.
      attr_reader :job

      def initialize(job, lease, outcomes)
        @job = job
        @lease = lease
        @outcomes = outcomes
      end

      def queue = "queue:#{@lease.task.queue}"

      # With `requeue: { with: :schedule }`, the gem has enqueued a new job.
      def acknowledge = @outcomes.complete(@lease, {})

      # Returns whether the job may run, and otherwise ends its lease.
      def admit
        throttled = ::Sidekiq::Throttled
        unless throttled.throttled?(job)
          throttled.cooldown&.notify_admitted(queue)
          return true
        end
        throttled.cooldown&.notify_throttled(queue)
        requeue
        false
      end

      def postpone(key)
        name = key.delete_prefix("queue:")
        return @outcomes.postpone(@lease, { queue: Sidekiq.settings.server_queue(name) }) if name == @lease.task.queue

        @outcomes.continue(@lease, Submits.request(::Sidekiq.load_json(job).update("queue" => name)).except(:uniqueMode))
      end

      private

      # Version 1.4 has no requeue options.
      def requeue
        @lease.stop
        ::Sidekiq::Throttled.respond_to?(:requeue_throttled) ? ::Sidekiq::Throttled.requeue_throttled(self) : postpone(queue)
      rescue StandardError => e
        Background.warn("sidekiq-throttled cannot requeue a job of #{@lease.task.queue}: #{e.message}")
        postpone(queue)
      end
    end
  end
end

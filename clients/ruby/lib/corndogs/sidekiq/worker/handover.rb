# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Passes leases from the thread that claims them to the threads that run jobs.
    class Handover
      def initialize(prefetch)
        @prefetch = prefetch
        @ready = []
        @idle = 0
        @lock = Mutex.new
        @supply = ConditionVariable.new
        @demand = ConditionVariable.new
      end

      # Waits for a lease. Returns nil once closed.
      def take
        @lock.synchronize do
          @idle += 1
          @demand.signal if wanted.positive?
          @supply.wait(@lock) while @ready.empty? && !closed?
          @ready.shift unless closed?
        ensure
          @idle -= 1
        end
      end

      def give(leases) = @lock.synchronize { [@ready.concat(leases).size, @idle].min.times { @supply.signal } }

      # Waits briefly for demand. Returns the number of tasks to claim, and whether a thread is waiting for one.
      def await_demand
        @lock.synchronize do
          @demand.wait(@lock, Prefetch::MAX_WAIT / 2) if wanted.zero? && !closed?
          [closed? ? 0 : wanted, @idle > @ready.size]
        end
      end

      # Removes the leases that no thread will take soon.
      def remove_unwanted
        @lock.synchronize do
          return @ready.slice!(0..) if closed?
          return [] unless @ready.size > @idle && Clock.now - @ready[@idle].received_at > Prefetch::MAX_WAIT

          @prefetch.stalled
          @ready.slice!(@idle..)
        end
      end

      def close
        @lock.synchronize do
          @closed = true
          [@supply, @demand].each(&:broadcast)
        end
      end

      def closed? = @closed == true

      private

      # The prefetched tasks are replenished in batches.
      def wanted
        prefetch = @prefetch.size
        missing = @idle + prefetch - @ready.size
        missing > prefetch / 3 ? missing : 0
      end
    end
  end
end

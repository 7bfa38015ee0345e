# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Passes leases from the thread that claims them to the threads that run jobs.
    class Handover
      # A task that may not start yet is offered again after the pause, and released if it then gets no thread.
      DEFERRED_PAUSE = 0.25
      DEFERRED_MAX_WAIT = 5

      def initialize(prefetch)
        @prefetch = prefetch
        @ready = []
        @deferred = {}.compare_by_identity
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
          next_lease
        ensure
          @idle -= 1
        end
      end

      def give(leases) = @lock.synchronize { [@ready.concat(leases).size, @idle].min.times { @supply.signal } }

      # Keeps a lease without occupying a thread. Returns false once closed.
      def defer(lease)
        @lock.synchronize do
          # Otherwise, many deferred leases could keep the last idle thread busy.
          @deferred[lease] = Clock.now + (DEFERRED_PAUSE * (@deferred.size + 1)) unless closed?
          @supply.broadcast
          !closed?
        end
      end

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
          overdue = @deferred.select { |_, due_at| closed? || Clock.now - due_at > DEFERRED_MAX_WAIT }.keys
          overdue.each { |lease| @deferred.delete(lease) } + (closed? ? @ready.slice!(0..) : remove_stalled)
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

      def next_lease
        until closed?
          return @ready.shift if @ready.any?

          _, due_at = @deferred.first
          return @deferred.shift.first if due_at && due_at <= Clock.now

          @supply.wait(@lock, due_at && DEFERRED_PAUSE)
        end
      end

      def remove_stalled
        return [] unless @ready.size > @idle && Clock.now - @ready[@idle].received_at > Prefetch::MAX_WAIT

        @prefetch.stalled
        @ready.slice!(@idle..)
      end

      # The prefetched tasks are replenished in batches.
      def wanted
        prefetch = @prefetch.size
        missing = @idle + prefetch - @ready.size
        missing > prefetch / 3 ? missing : 0
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # A claimed task, and the state of its job in this process.
    class Lease
      # How long a job may clean up after its attempt has ended.
      CLEAN_UP = 5
      # The server holds the keys of a job that outlives its lease for this long.
      MAX_HOLD = 600

      attr_reader :task, :received_at, :log
      # The error of a job that has exceeded its queue's time limit.
      attr_reader :overrun
      # When the last successful claim or heartbeat was sent, and when the server first rejected a heartbeat.
      attr_accessor :extended_at, :lost_at

      def initialize(task, extended_at)
        @task = task
        @extended_at = extended_at
        @received_at = Clock.now
        @lock = Mutex.new
      end

      def start
        @started_at = Clock.now
        @processor = Thread.current
        @log = Sidekiq.log_sender&.open(task)
      end

      def finish_log(completed:) = log && Sidekiq.log_sender.finish(log, completed:)
      def stop = @stopped_at = Clock.now
      def started? = !@started_at.nil?
      def stopped? = !@stopped_at.nil?
      def running? = started? && !stopped?
      def abandoned? = running? && lost_for >= CLEAN_UP
      def outlived_hold? = lost_for >= MAX_HOLD
      def revoked? = @revoked == true
      def run_time = started? ? (@stopped_at || Clock.now) - @started_at : 0.0

      # The fields that each operation on the lease has.
      def target(**report)
        { uuid: task.uuid, attempt: task.attempt, handler: { state:, runTimeUs: (run_time * 1e6).ceil, **report } }
      end

      # Only this block can be interrupted, so that the exception never hits the thread's next job.
      def interruptible
        @lock.synchronize { revoked? ? raise(::Sidekiq::Shutdown) : @thread = Thread.current }
        yield
      ensure
        @lock.synchronize { @thread = nil }
      end

      # Jobs already expect this exception, at the end of a shutdown's timeout.
      def revoke(*message)
        @lock.synchronize do
          @thread&.raise(::Sidekiq::Shutdown, *message) unless revoked?
          @revoked = true
        end
      end

      # Records where the job is, and interrupts it.
      def time_out(message)
        error = TimeLimitExceeded.new(message)
        stack = @processor&.backtrace
        error.set_backtrace(stack) if running?
        @overrun = error
        Sidekiq.log_sender.write(log, "ERROR", message) if log
        finish_log(completed: false)
        revoke(message)
      end

      private

      def lost_for = lost_at ? Clock.now - lost_at : 0

      def state
        return "HANDLER_STATE_ENDED" if stopped?

        started? ? "HANDLER_STATE_RUNNING" : "HANDLER_STATE_WAITING"
      end
    end
  end
end

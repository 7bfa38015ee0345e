# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Keeps a capsule's leases alive, from the claim until the server has stored the outcome.
    #
    # No lease is given up by the local clock, because the server doesn't count its own downtime.
    class Leases
      TICK = 0.25
      # Heartbeats are also how a job learns of its cancellation.
      MAX_INTERVAL = 5

      def initialize(prefetch)
        @prefetch = prefetch
        @duration = Sidekiq.settings.lease
        @interval = [@duration / 3.0, MAX_INTERVAL].min
        @held = {}.compare_by_identity
        @instance = SecureRandom.hex(8)
        @lock = Mutex.new
        @ticked_at = Clock.now
        @thread = Background.repeat("heartbeats") { tick }
      end

      def add(lease) = @lock.synchronize { @held[lease] = nil }
      def to_a = @lock.synchronize { @held.keys }
      def close = @thread.kill

      def delete(lease)
        @prefetch.ran(lease.run_time) if lease.started?
        @lock.synchronize { @held.delete(lease) }
      end

      # Heartbeats have them too, because a capsule without an idle thread doesn't claim.
      def headers
        count = to_a.count(&:abandoned?)
        { "corndogs-instance" => @instance, "corndogs-abandoned" => ("#{count},#{count}" if count.positive?) }.compact
      end

      # Announces the shutdown, so that the running jobs are not suspected if the process is killed.
      def quiet
        return if @stopping

        @stopping = true
        to_a.select(&:running?).each { |lease| Background.start("heartbeat") { extend_lease(lease) } }
      end

      # Whether this process has been unable to send heartbeats for about a lease, at any time after this one.
      def frozen_since?(time) = @lock.synchronize { note_freeze && @thawed_at > time }

      # Whether the job may start now. Asks the server if it needs a confirmation.
      def confirm(lease)
        return false if lease.lost_at
        return true if fresh?(lease) && earlier_attempt(lease).zero? && (!lease.task.reserved? || lease.task.exhausted?)

        request_start(lease) && fresh?(lease) && lease.lost_at.nil?
      end

      private

      def fresh?(lease) = Clock.now - lease.extended_at < @duration * 2 / 3.0

      def earlier_attempt(lease)
        return 0 if lease.task.attempt == 1

        to_a.select { _1.started? && !_1.outlived_hold? && _1.task.uuid == lease.task.uuid }.map { _1.task.attempt }.max || 0
      end

      def request_start(lease)
        task = extend_lease(lease, state: "HANDLER_STATE_STARTING", runningAttempt: earlier_attempt(lease))
        !task.nil? && !task.reserved?
      rescue Error => e
        Background.warn(e.message)
        false
      end

      # Each heartbeat has a thread. One after another, they would miss their deadlines while jobs use the processor.
      def tick
        sleep TICK
        @lock.synchronize do
          note_freeze
          due = @held.select { |lease, thread| due?(lease) && !thread&.alive? }
          due.each_key { |lease| @held[lease] = Background.start("heartbeat") { heartbeat(lease) } }
        end
      end

      def note_freeze
        pause = Clock.now - @ticked_at
        @ticked_at += pause
        return @thawed_at if pause < @duration - @interval

        Background.warn("This process was frozen for #{pause.round} s, so its jobs may also run elsewhere. If native code has " \
                        "held Ruby's global lock, pass a longer `lease` than #{@duration} s to Corndogs::Sidekiq.install")
        @thawed_at = @ticked_at
      end

      def due?(lease) = Clock.now - lease.extended_at >= @interval && !lease.outlived_hold?

      def heartbeat(lease)
        return if extend_lease(lease)

        Losses.explain(lease) unless lease.stopped? || lease.revoked?
        warn_abandoned(lease) if lease.abandoned?
        sleep @interval
      end

      def warn_abandoned(lease)
        remedy = "if it hangs, restart the worker and add timeouts"
        Background.warn("Job #{lease.task.jid} still occupies its thread after its attempt has ended; #{remedy}")
      end

      def extend_lease(lease, **report)
        report[:isStopping] = true if @stopping
        sent_at = Clock.now
        request = lease.target(**lease.task.fallback, **report).update(timeout: @duration, omitPayload: true)
        fields = Sidekiq.cluster.call("ExtendTask", request, retry_for: @interval, headers:)["task"] or return lose(lease)
        lease.extended_at = sent_at
        Task.new(fields)
      rescue Rejected => e
        e.code == "failed_precondition" ? lose(lease) : raise
      end

      def lose(lease)
        lease.lost_at ||= Clock.now
        nil
      end
    end
  end
end

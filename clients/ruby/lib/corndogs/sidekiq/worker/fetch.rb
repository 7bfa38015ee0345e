# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Sidekiq's fetch strategy for one capsule.
    class Fetch
      # How long a shutdown waits for the server. Whatever is left then runs again after its lease.
      STOP_TIMEOUT = 5

      def initialize(capsule)
        @leases = Leases.new
        @outcomes = Outcomes.new(@leases, capsule.concurrency)
        @claims = Claims.new(capsule, @leases)
        @claims.start { |lease| release_later(lease) }
      end

      def retrieve_work
        lease = @claims.take or return
        work = prepare(lease) or return
        return work if @leases.confirm(lease) { !@claims.closed? }

        lease.stop
        @outcomes.release(lease)
        nil
      end

      # Sidekiq interrupts these jobs next. Releasing them before they have ended would let them overlap their next attempts.
      def bulk_requeue(works) = works.each(&:abandon)

      def quiet = @claims.close

      def stop
        deadline = Clock.now + STOP_TIMEOUT
        @leases.to_a.reject(&:stopped?).each { |lease| release_later(lease) }
        @claims.join(STOP_TIMEOUT)
        sleep 0.01 until (left = @leases.to_a).empty? || Clock.now > deadline
        ::Sidekiq.logger.warn("Corndogs has not confirmed the end of #{left.size} jobs, which may run again") if left.any?
        [@outcomes, @leases].each(&:close)
      end

      private

      def release_later(lease) = Background.start("release") { @outcomes.release(lease) }

      def prepare(lease)
        Work.new(lease, @outcomes)
      rescue StandardError, ScriptError => e
        Background.warn("Cannot run a task in #{lease.task.queue}: #{e.message}")
        lease.stop
        case e
        when PlainTask::UnknownClass then @outcomes.release(lease, cause: "RELEASE_CAUSE_UNKNOWN_FUNCTION", message: e.message)
        when Payload::Invalid then @outcomes.kill(lease, e)
        else @outcomes.back_off(lease, e)
        end
        nil
      end
    end
  end
end

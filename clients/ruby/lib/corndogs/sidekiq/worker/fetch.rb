# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Sidekiq's fetch strategy for one capsule.
    class Fetch
      # A shutdown waits for the server until its timeout, and at least this long. The remaining jobs run again after their lease.
      STOP_TIMEOUT = 5

      def initialize(capsule)
        prefetch = Prefetch.new(capsule.concurrency)
        @handover = Handover.new(prefetch)
        @leases = Leases.new(prefetch)
        @outcomes = Outcomes.new(@leases)
        @claims = Claims.new(capsule, @leases, @handover, prefetch)
        @claims.start { |leases| release_later(leases) }
      end

      def retrieve_work
        lease = @handover.take or return
        work = prepare(lease) or return
        return (work if admit(work, lease)) if @leases.confirm(lease)
        return if lease.lost_at.nil? && @handover.defer(lease)

        lease.stop
        @outcomes.release(lease)
        nil
      end

      # Sidekiq interrupts these jobs next. Releasing them before they have ended would let them overlap their next attempts.
      def bulk_requeue(works) = works.each(&:abandon)

      def quiet
        @handover.close
        @leases.quiet
      end

      def stop(shutdown_deadline)
        deadline = [shutdown_deadline, Clock.now + STOP_TIMEOUT].max
        release_later(unfinished = @leases.to_a.reject(&:stopped?))
        @claims.join(STOP_TIMEOUT)
        sleep 0.01 until (left = @leases.to_a).empty? || Clock.now > deadline
        ::Sidekiq.logger.warn("Corndogs has not confirmed the end of #{left.size} jobs, which may run again") if left.any?
        [@outcomes, @leases].each(&:close)
        Holds.follow(unfinished.select(&:running?).reject(&:outlived_hold?))
      end

      private

      # An exhausted task doesn't run its job.
      def admit(work, lease) = !Throttling.loaded? || lease.task.exhausted? || Throttling.new(work.job, lease, @outcomes).admit

      def release_later(leases)
        leases.each_slice(10) { |slice| Background.start("release") { slice.each { |lease| @outcomes.release(lease) } } }
      end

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

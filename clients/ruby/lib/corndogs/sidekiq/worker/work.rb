# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # One attempt of a job: Sidekiq's "unit of work". It collects what Sidekiq and Active Job decide, and stores that once.
    class Work
      # A job that raises one of these continues later, and has not failed.
      INTERRUPTIONS = %w[Sidekiq::Job::Interrupted ActiveJob::Continuation::Interrupt].freeze

      attr_reader :job, :decision
      attr_writer :error

      def self.current = Thread.current.thread_variable_get(:corndogs_work)

      def initialize(lease, outcomes)
        @lease = lease
        @outcomes = outcomes
        hash = Payload.decode(lease.task)
        @active_job = Payload.active_job(hash)
        @active_job_queue = @active_job&.fetch("queue_name", nil)
        @job = ::Sidekiq.dump_json(hash)
        @decision = RetryDecision.new
        @result = {}
        @pid = Process.pid
      end

      def task = @lease.task
      def queue_name = task.queue
      def acknowledge = @acknowledged = true
      def requeue = @outcomes.release(@lease)
      def abandon = @abandoned = true
      def active_job?(job_id) = !job_id.nil? && job_id == @active_job&.fetch("job_id")

      # Surrounds everything that Sidekiq does with the job.
      def process
        Thread.current.thread_variable_set(:corndogs_work, self)
        @lease.start
        yield
      rescue Exception => e # rubocop:disable Lint/RescueException
        @error = e unless @acknowledged
        raise
      ensure
        Thread.current.thread_variable_set(:corndogs_work, nil)
        @lease.stop
        # Neither a forked child nor a thread that is killed at exit may wait for the server.
        exiting = Process.pid != @pid || !Thread.main.alive?
        Thread.handle_interrupt(::Sidekiq::Shutdown => :never) { conclude } unless exiting
      end

      # Surrounds the job's `perform`.
      def perform(&)
        @lease.interruptible(&).tap { |value| @result = Report.result(value) if task.keeps_result? }
      end

      # Keeps a job that enqueues itself again, so that it is stored with the outcome. `error` is being rescued meanwhile.
      def adopt(pushed, error)
        data = Payload.active_job(pushed)
        return false if @successor || Process.pid != @pid || !(pushed["jid"] == task.jid || active_job?(data&.fetch("job_id")))

        @retry_error = error unless INTERRUPTIONS.include?(error.class.name)
        pushed["jid"] = task.jid if @retry_error
        # Active Job doesn't know that an operator has moved the task.
        pushed["queue"] = task.queue if data && pushed["queue"] == @active_job_queue
        @successor = Submits.request(pushed)
        true
      end

      private

      def conclude
        return @outcomes.release(@lease) if @abandoned || @lease.revoked?
        return @outcomes.back_off(@lease, @error || Error.new("the job's thread was interrupted")) unless @acknowledged
        return conclude_failure if @error
        return @outcomes.retry(@lease, @retry_error, @successor) if @retry_error && @successor

        @successor ? @outcomes.continue(@lease, @successor) : @outcomes.complete(@lease, @result)
      end

      def conclude_failure
        # The job has enqueued itself, and then raised. As on Redis, both copies continue.
        Submits.submit([@successor.except(:uniqueKey)], retry_for: Float::INFINITY) if @successor
        case decision.set
        when "retry" then @outcomes.retry(@lease, @error, decision.request)
        when "dead" then @outcomes.kill(@lease, @error, decision.request[:payload])
        else @outcomes.discard(@lease, @error)
        end
      rescue StandardError => e
        @outcomes.back_off(@lease, e)
      end
    end
  end
end

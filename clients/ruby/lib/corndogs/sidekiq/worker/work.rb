# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # One attempt of a job: Sidekiq's "unit of work". It collects what Sidekiq and Active Job decide, and stores that once.
    class Work
      attr_reader :job, :decision
      attr_writer :error

      def self.current = Thread.current.thread_variable_get(:corndogs_work)

      def initialize(lease, outcomes)
        @lease = lease
        @outcomes = outcomes
        hash = Payload.decode(lease.task)
        @successor = Successor.new(lease.task, hash)
        @job = ::Sidekiq.dump_json(hash)
        @decision = RetryDecision.new
        @result = {}
        @pid = Process.pid
      end

      def task = @lease.task
      def log = @lease.log
      def queue_name = task.queue
      def acknowledge = @acknowledged = true
      def requeue = @outcomes.release(@lease)
      def abandon = @abandoned = true
      def active_job?(job_id) = @successor.active_job?(job_id)
      def adopt(pushed, rescued) = Process.pid == @pid && @successor.adopt(pushed, rescued)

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

      # Surrounds the job's `perform`, which must not start if the attempt has ended while a middleware waited.
      def perform(&)
        @lease.revoke if @abandoned || @lease.lost_at
        @lease.interruptible(&).tap { |value| @result = Report.result(value) if task.keeps_result? }
      end

      private

      def conclude
        return @outcomes.back_off(@lease, @lease.overrun) if @lease.overrun
        return @outcomes.release(@lease) if @abandoned || @lease.revoked?
        return conclude_unacknowledged unless @acknowledged

        @error ? conclude_failure : conclude_success
      rescue StandardError => e
        @outcomes.back_off(@lease, e)
      end

      # On Redis, such a job is lost. Repeating one that ends its thread would end all threads of all workers.
      def conclude_unacknowledged
        return @outcomes.back_off(@lease, @error) if @error

        @outcomes.kill(@lease, Error.new("the job has ended its thread, or raised Sidekiq::Shutdown without a shutdown"))
      end

      def conclude_success
        case @successor.kind
        when :retry then @outcomes.retry(@lease, @successor.error, @successor.request)
        when :postponement then @outcomes.postpone(@lease, @successor.request)
        when :next then @outcomes.continue(@lease, @successor.request)
        else @outcomes.complete(@lease, @result)
        end
      end

      # As on Redis, a successor runs although the job has raised afterwards. A unique one needs the key to be free.
      def conclude_failure
        unique, others = [@successor.request].compact.partition { |request| request[:uniqueKey] }
        Submits.submit(others, retry_for: Float::INFINITY)
        case decision.set
        when "retry" then @outcomes.retry(@lease, @error, decision.request)
        when "dead" then @outcomes.kill(@lease, @error, decision.request[:payload])
        else @outcomes.discard(@lease, @error)
        end
        Submits.submit(unique, retry_for: Float::INFINITY)
      end
    end
  end
end

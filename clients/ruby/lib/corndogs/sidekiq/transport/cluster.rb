# frozen_string_literal: true

require "securerandom"

module Corndogs
  module Sidekiq
    # Calls the server, with retries and failover between its nodes. All threads share one instance.
    class Cluster
      TRY_TIMEOUT = 5
      MAX_PAUSE = 0.5
      LOG_INTERVAL = 30
      # After a call has given up, others try each node only once, so that an outage doesn't block a web server.
      FAIL_FAST_FOR = 5
      # The remaining calls only read, or are fenced by their attempt.
      KEYED = %w[SubmitTasks GetNextTasks CancelTask CancelTasks UpdateTasks].freeze

      def initialize(settings)
        @retry_for = settings.retry_for
        @nodes = settings.endpoint.addresses.map { |address| Node.new(address, settings.endpoint) }
        @current = 0
      end

      # `wait` is how long the server may take on purpose. Yields before each retry.
      # With `retry_for: :until_shutdown`, the default applies only to the threads that cannot wait for the shutdown.
      def call(name, request, retry_for: nil, wait: 0, headers: {})
        body = JSON.generate(request)
        headers = headers.merge("idempotency-key" => idempotency_key) if KEYED.include?(name)
        deadline = Clock.now + patience(retry_for)
        first = @current
        errors = []
        (0..).each do |retries|
          index = (first + retries) % @nodes.size
          # Sleeping for the whole delay would block the failover to other nodes, and a shutdown.
          raise errors[index] if errors[index]&.throttled?

          return try(index, name, body, headers, TRY_TIMEOUT + wait)
        rescue Unavailable => e
          errors[index] = e
          rounds, rest = (retries + 1).divmod(@nodes.size)
          pause(e, rounds, waiting?(retry_for) ? Float::INFINITY : deadline) if rest.zero?
          yield if block_given?
        end
      end

      private

      # The server stores ascending keys more cheaply.
      def idempotency_key = "#{(Clock.wall * 1000).to_i}-#{SecureRandom.hex(12)}"

      def default_patience = Clock.now - (@gave_up_at || -FAIL_FAST_FOR) < FAIL_FAST_FOR ? 0 : @retry_for

      def patience(retry_for) = retry_for.is_a?(Numeric) ? retry_for : default_patience
      def waiting?(retry_for) = retry_for == :until_shutdown && WorkerProcess.may_wait?

      def try(index, name, body, headers, timeout)
        response = @nodes[index].call(name, body, headers, timeout)
        recovered = @logged_at
        @current = index
        @gave_up_at = @logged_at = nil
        ::Sidekiq.logger.info("Corndogs is available again") if recovered
        response
      end

      def pause(error, rounds, deadline)
        if Clock.now >= deadline
          @gave_up_at = Clock.now
          raise Unavailable, "Corndogs is unavailable: #{error.message}"
        end
        if rounds > 1 && Clock.now - (@logged_at || -LOG_INTERVAL) >= LOG_INTERVAL
          @logged_at = Clock.now
          ::Sidekiq.logger.warn("Corndogs is unavailable, retrying: #{error.message}")
        end
        sleep [0.05 * rounds, MAX_PAUSE].min * rand(0.5..1.0)
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The options of `install`.
    class Settings
      LOG_MODES = %i[off failed all].freeze

      attr_reader :endpoint, :lease, :retry_for, :queue_prefix, :logs

      def initialize(redis: true, prefetch: false, lease: 30, retry_for: ::Sidekiq.server? ? 20 : 5, queue_prefix: "", logs: nil,
                     **endpoint)
        raise ArgumentError, "lease: must be at least 3 seconds" unless lease.is_a?(Numeric) && lease >= 3
        raise ArgumentError, "retry_for: must be 0 to 480 seconds" unless (0..480).cover?(retry_for)

        @redis = redis
        @prefetch = prefetch
        @lease = lease.to_i
        @retry_for = retry_for.to_f
        @queue_prefix = queue_prefix.to_s
        @logs = logs.nil? ? log_mode("CORNDOGS_TASK_LOGS", ENV.fetch("CORNDOGS_TASK_LOGS", "")) : log_mode("logs", logs)
        @endpoint = Endpoint.new(**endpoint)
      end

      def redis? = @redis
      def prefetch? = @prefetch
      def server_queue(name) = "#{queue_prefix}#{name}"
      def sidekiq_queue(name) = name.delete_prefix(queue_prefix)

      private

      def log_mode(name, value)
        mode = value == "" ? :off : value.to_s.downcase.to_sym
        LOG_MODES.include?(mode) ? mode : raise(ArgumentError, "#{name}: must be off, failed or all, not #{value.inspect}")
      end
    end
  end
end

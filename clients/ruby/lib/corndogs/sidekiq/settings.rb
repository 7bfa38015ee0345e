# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The options of `install`.
    class Settings
      attr_reader :endpoint, :lease, :retry_for, :queue_prefix

      def initialize(redis: true, prefetch: false, lease: 30, retry_for: ::Sidekiq.server? ? 20 : 5, queue_prefix: "", **endpoint)
        raise ArgumentError, "lease: must be at least 3 seconds" unless lease.is_a?(Numeric) && lease >= 3
        raise ArgumentError, "retry_for: must be 0 to 480 seconds" unless (0..480).cover?(retry_for)

        @redis = redis
        @prefetch = prefetch
        @lease = lease.to_i
        @retry_for = retry_for.to_f
        @queue_prefix = queue_prefix.to_s
        @endpoint = Endpoint.new(**endpoint)
      end

      def redis? = @redis
      def prefetch? = @prefetch
      def server_queue(name) = "#{queue_prefix}#{name}"
      def sidekiq_queue(name) = name.delete_prefix(queue_prefix)
    end
  end
end

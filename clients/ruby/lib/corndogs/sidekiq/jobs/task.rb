# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # A task, as the server has returned it.
    class Task
      JID = "sidekiq_jid"
      # Set if the function is not the job's class.
      CLASS = "sidekiq_class"
      # Marks a job that was already dead in Redis.
      IMPORTED_ERROR = "imported_error"

      def initialize(fields)
        @fields = fields
      end

      def uuid = @fields["uuid"]
      def attempt = @fields["attempt"].to_i
      def state = @fields["currentState"]
      def queue = Sidekiq.settings.sidekiq_queue(@fields["queue"])
      def labels = @fields["metadata"] || {}
      def function = labels[CLASS] || labels["function"]
      def unique_key = @fields["uniqueKey"]
      def payload = @fields["payload"].to_s.unpack1("m0").force_encoding(Encoding::UTF_8)
      def last_error = @fields["lastError"].to_s
      def failed_attempts = @fields["failedAttempts"].to_i
      def reserved? = @fields.key?("isReserved")
      def keeps_result? = @fields.key?("keepResult")

      # The server finds a task without the label, such as a rerun, by its uuid.
      def jid = labels[JID] || uuid

      def submitted_at = Clock.seconds(@fields["submitTime"])
      def updated_at = Clock.seconds(@fields["updateTime"])
      def requeued_at = Clock.seconds(@fields["requeueTime"])

      # The API's retry of a dead job changes only its state, and so its update time.
      def due_at
        times = %w[submitTime notBefore requeueTime]
        times << "updateTime" if state == "submitted" && failed_attempts.positive?
        Clock.seconds(@fields.values_at(*times).map(&:to_i).max)
      end

      # Whether the retry counts in the payload predate an operator's requeue or rerun.
      def restarted?
        (@fields.key?("requeueTime") || labels.key?("corndogs.rerun_of")) && !@fields.key?("requestedRetries")
      end

      # Whether the last attempt has lost its worker, and this delivery only serves to report that.
      def exhausted? = @fields["maxAttempts"].to_i.between?(1, failed_attempts) && lease_expired?

      # The queue's time limit in seconds, if that attempt is the latest one to have exceeded it.
      def exceeded_time_limit(attempt)
        @fields.dig("overrun", "timeLimit").to_i if @fields.dig("overrun", "attempt").to_i == attempt
      end

      # The gem's default must not replace the producer's.
      def fallback = @fields["maxAttempts"].to_i.zero? ? { fallbackMaxAttempts: Submits::MAX_ATTEMPTS } : {}

      def last_attempt? = @fields["maxAttempts"].to_i.between?(1, failed_attempts + 1)
      def lease_expired? = @fields["isLeaseExpired"] == true

      # Whether this delivery follows a delay, an earlier attempt or a requeue.
      def deferred? = attempt > 1 || @fields.key?("notBefore") || @fields.key?("requeueTime") || labels.key?(IMPORTED_ERROR)
    end
  end
end

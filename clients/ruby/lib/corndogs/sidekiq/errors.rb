# frozen_string_literal: true

module Corndogs
  module Sidekiq
    class Error < StandardError; end

    # No node has responded in time. The call may have taken effect.
    class Unavailable < Error
      def initialize(message = nil, retry_after = 0)
        super(message)
        @retry_at = Clock.now + retry_after
      end

      # Whether the delay that a gateway has requested is still running.
      def throttled? = Clock.now < @retry_at
    end

    # The application uses a feature that would not work on Corndogs.
    class Unsupported < Error; end

    # Death handlers receive this error for a job whose last attempt has lost its worker, or exceeded its queue's time limit.
    class WorkerLost < Error; end

    # Error handlers receive this error, with the job's stack, when an attempt exceeds its queue's time limit.
    class TimeLimitExceeded < Error; end

    # The server or a proxy has rejected a call. A proxy's rejection has no code.
    class Rejected < Error
      TOO_LARGE = "message_too_large"
      MISMATCH = "task_mismatch"

      attr_reader :code, :reason

      def initialize(message, code = nil, reason = nil)
        super(message)
        @code = code
        @reason = reason || code
      end

      def too_large? = reason == TOO_LARGE

      # Whether the task has left the queue or state that the call has named.
      def mismatch? = reason == MISMATCH
    end
  end
end

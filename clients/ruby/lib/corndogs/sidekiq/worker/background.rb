# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Starts the worker's own threads, and logs their errors.
    module Background
      WARNING_INTERVAL = 60
      @warned_at = {}
      @lock = Mutex.new

      class << self
        def start(name, &)
          Thread.new(&guarded(&)).tap { |thread| thread.name = "corndogs.#{name}" }
        end

        # Repeats the block until it raises StopIteration, or the thread is killed.
        def repeat(name, &)
          step = guarded(&)
          start(name) { loop(&step) }
        end

        # Omits recent repetitions.
        def warn(message)
          @lock.synchronize do
            @warned_at.delete_if { |_, time| Clock.now - time > WARNING_INTERVAL }
            return if @warned_at.key?(message)

            @warned_at[message] = Clock.now
          end
          ::Sidekiq.logger.warn(message)
        end

        private

        def guarded(&block)
          proc do
            block.call
          rescue StopIteration
            raise
          rescue StandardError => e
            warn(e.is_a?(Error) ? e.message : e.full_message(highlight: false))
            sleep 0.5
          end
        end
      end
    end
  end
end

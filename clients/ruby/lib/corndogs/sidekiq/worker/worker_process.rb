# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Knows whether this process is a worker that has not begun to shut down.
    module WorkerProcess
      class << self
        def start(embedded:)
          @embedded = embedded
          @pid = Process.pid
        end

        def stop = @pid = nil
        def running? = @pid == Process.pid

        # The main thread handles the signals, and an embedded worker shares its process with web requests.
        def may_wait?
          running? && (@embedded ? Thread.current.name.to_s.start_with?("sidekiq.") : Thread.current != Thread.main)
        end
      end
    end
  end
end

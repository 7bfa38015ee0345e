# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Sends the changed pages of this process's task logs in the background, with one call in flight.
    class LogSender
      INTERVAL = 1
      # Concurrent failures share a call.
      AFTER_FAILURE = 0.01
      EXIT_TIMEOUT = 1

      def initialize(settings)
        @keeps_all = settings.logs == :all
        # On the shared instance, a failed call would make the application's calls fail fast.
        @cluster = Cluster.new(settings)
        @buffer = LogBuffer.new
        @accepted = true
        @lock = Mutex.new
        @wake = ConditionVariable.new
        @due_at = Clock.now
      end

      def open(task)
        @lock.synchronize { start unless @thread&.alive? }
        LogCapture.attach
        AttemptLog.new(task)
      end

      def write(log, level, text)
        prefix = "#{Time.at(Clock.wall).utc.strftime("%FT%T.%LZ")} #{"#{level} " if level}".b
        (text.empty? ? "\n" : text.b).each_line(chomp: true) do |bytes|
          parts = AttemptLog.parts(prefix + bytes)
          prefix = ""
          change(log) { parts.each { |part| log.append(part) } }
        end
      rescue ThreadError
        # Signal handlers and finalizers cannot take the lock.
        nil
      end

      # A completion is final. After any other ending, the job may continue to log, and may even complete its task.
      def finish(log, completed:)
        change(log) do
          next if log.state == :completed

          log.state = completed ? :completed : :failed
          log.discard if completed && !@keeps_all
          @urgent ||= !completed
          @wake.signal if @urgent
        end
      end

      # Sends the remaining pages at exit.
      def flush
        deadline = Clock.now + EXIT_TIMEOUT
        @lock.synchronize { @wake.signal.then { @due_at = Clock.now } }
        sleep 0.01 until Clock.now > deadline || @lock.synchronize { @buffer.logs.empty? }
      end

      private

      def start
        @due_at = Clock.now + INTERVAL
        @thread = Background.repeat("logs") { tick }
      end

      # An exception from another thread, such as a cancellation, must not leave a change half done.
      def change(log)
        Thread.handle_interrupt(Object => :never) do
          @lock.synchronize do
            yield
            @buffer.update(log)
          end
        end
      end

      def tick
        @lock.synchronize { @wake.wait(@lock, [@due_at - Clock.now, 0].max) unless @urgent && @accepted }
        sleep AFTER_FAILURE
        logs = @lock.synchronize { due_logs }
        return if logs.empty?

        @accepted = false
        @accepted = LogRound.new(logs, @lock).run { |writes| store(writes) }
      end

      # After an error, failures wait for the next interval too.
      def due_logs
        @urgent = false
        return @buffer.logs.select { |log| @accepted && log.state == :failed } if Clock.now < @due_at

        @due_at = Clock.now + INTERVAL
        @buffer.logs
      end

      # Returns whether the server has stored everything.
      def store(writes)
        dropped = @cluster.call("WriteTaskLogs", { writes: writes.map(&:last) }, retry_for: 0).fetch("dropped", [])
        writes.each_with_index { |(log, write), index| change(log) { log.confirm(write) } unless dropped.include?(index) }
        dropped.empty?
      rescue Error => e
        report(e, writes.map(&:first))
        false
      end

      def report(error, logs)
        logs.each { |log| log.rejected = true } unless error.is_a?(Unavailable)
        Background.warn("Cannot send task logs: #{error.message}")
      end
    end
  end
end

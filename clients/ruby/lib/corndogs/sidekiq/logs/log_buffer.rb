# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The logs that have unsent changes, within a memory limit. The sender's lock guards it.
    class LogBuffer
      MAX_BYTES = 8 << 20
      # Bounds the logs that consist of only a gap or a deletion.
      MAX_LOGS = 20_000

      def initialize
        @sizes = {}.compare_by_identity
        @bytes = 0
      end

      def logs = @sizes.keys

      # Follows each change of a log.
      def update(log)
        log.unsent? ? resize(log) : remove(log)
        evict if @bytes > MAX_BYTES || @sizes.size > MAX_LOGS
      end

      private

      def remove(log) = @bytes -= @sizes.delete(log) || 0

      def resize(log)
        @bytes -= @sizes.fetch(log, 0)
        @bytes += @sizes[log] = log.bytesize
      end

      # Frees an eighth, so that few lines pay for this.
      def evict
        logs.partition { |log| log.state == :completed }.flatten.each do |log|
          crowded = @sizes.size > MAX_LOGS * 7 / 8
          oversized = @bytes > MAX_BYTES * 7 / 8
          break unless crowded || oversized
          next if log.state == :running && !oversized

          log.drop_text
          crowded && log.state != :running ? remove(log) : resize(log)
        end
      end
    end
  end
end

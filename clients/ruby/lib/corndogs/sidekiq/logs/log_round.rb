# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The order in which one round sends the changed logs, and their division into calls.
    class LogRound
      # One more log, of 16 pages, still fits into 256 KiB and 1,000 writes.
      FULL_CALL_BYTES = 180 << 10
      FULL_CALL_WRITES = 980

      def initialize(logs, lock)
        @logs = lock.synchronize { logs.sort_by(&:priority) }
        @lock = lock
      end

      # Yields each call's pairs of a log and a write. Like the block, it returns whether the server has stored everything.
      def run
        stored = true
        until (writes = take).empty?
          rank = writes.first.first.rank
          next if yield(writes)

          # Logs that the server never stores must not block those of a later rank.
          @logs.select! { |log| log.rank > rank }
          stored = false
        end
        stored
      end

      private

      def take
        writes = []
        bytes = 0
        while @logs.any? && bytes < FULL_CALL_BYTES && writes.size < FULL_CALL_WRITES
          # A rejected log goes alone, because it may have been the reason.
          break if @logs.first.rejected && writes.any?

          log = @logs.shift
          taken = @lock.synchronize { log.unsent? ? log.take_writes : [] }
          bytes += JSON.generate(taken).bytesize
          writes.concat([log].product(taken))
        end
        by_importance(writes)
      end

      # An overloaded server drops the end of a call.
      def by_importance(writes) = writes.sort_by.with_index { |(log, _), index| [log.rank, log.stored_at, index] }
    end
  end
end

# frozen_string_literal: true

require "set"

module Corndogs
  module Sidekiq
    # Knows which queues are Sidekiq's, so that `RetrySet#clear` and the like spare the tasks of other frameworks.
    #
    # Each queue is marked by a record in its own namespace, which requires no further role.
    class QueueRegistry
      # The server never evicts a record with entries.
      ENTRY = { entry: "registered", ttl: 365 * 86_400 }.freeze
      RENEW_AFTER = 86_400
      RECHECK_AFTER = 10

      def initialize
        @renew_at = {}
        @foreign_until = {}
        @reported_roles = Set.new
        @lock = Mutex.new
      end

      def register(server_queues, retry_for: nil)
        due = @lock.synchronize { server_queues.uniq.reject { |queue| @renew_at.fetch(queue, 0) > Clock.now } }
        due.each do |namespace|
          Sidekiq.cluster.call("WriteRecords", { namespace:, writes: [ENTRY.merge(key:)] }, retry_for:)
          @lock.synchronize { @renew_at[namespace] = Clock.now + RENEW_AFTER }
        end
        report_missing_roles(due) if due.any?
      end

      # For each queue that has tasks, recent activity or settings: its number of tasks by status.
      def counts
        overview.select { |row| registered?(row["queue"]) }.to_h do |row|
          statuses = row.fetch("statuses", {}).transform_values(&:to_i)
          [Sidekiq.settings.sidekiq_queue(row["queue"]), Hash.new(0).update(statuses)]
        end
      end

      def registered?(server_queue)
        return true if @lock.synchronize { @renew_at.key?(server_queue) }
        return false if @lock.synchronize { @foreign_until.fetch(server_queue, 0) > Clock.now }

        found = Sidekiq.cluster.call("ReadRecords", { namespace: server_queue, queries: [{ key: }] }).key?("records")
        @lock.synchronize { found ? @renew_at[server_queue] ||= 0 : @foreign_until[server_queue] = Clock.now + RECHECK_AFTER }
        found
      end

      def unregistered = overview("").map { |row| row["queue"] }.reject { |queue| registered?(queue) }

      # Whether an application with another prefix has registered this unregistered queue.
      def used_by_others?(server_queue)
        queries = (0...server_queue.size).map { |size| { key: key(server_queue[0, size]) } }.select { _1[:key].bytesize < 256 }
        Sidekiq.cluster.call("ReadRecords", { namespace: server_queue, queries: }).key?("records")
      end

      private

      def key(prefix = Sidekiq.settings.queue_prefix) = "sidekiq:#{prefix}"

      # A worker registers its queues at startup, and any other process with its first job.
      def report_missing_roles(server_queues)
        Roles.fetch(retry_for: 0).warnings(server_queues).each do |roles, message|
          ::Sidekiq.logger.warn(message) if @lock.synchronize { @reported_roles.add?(roles) }
        end
      rescue Error => e
        Background.warn("Cannot check this process's roles: #{e.message}")
      end

      def overview(search = Sidekiq.settings.queue_prefix)
        request = { search:, byName: true, maxQueues: 200 }
        rows = []
        loop do
          page = Sidekiq.cluster.call("GetOverview", request)
          rows.concat(page.fetch("queues", []))
          return rows unless page["hasMore"]

          request[:afterQueue] = rows.last["queue"]
        end
      end
    end
  end
end

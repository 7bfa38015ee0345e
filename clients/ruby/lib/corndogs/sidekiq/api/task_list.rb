# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # The tasks that have one status, in one of Sidekiq's queues or in all of them.
    class TaskList
      # The status for each of Sidekiq's sorted sets.
      STATUSES = { "schedule" => "scheduled", "retry" => "retrying", "dead" => "dead" }.freeze
      PAGE_SIZE = 200
      BULK_SIZE = 5000
      SCAN_WAIT = 30

      # Yields each response of ListTasks.
      def self.pages(request)
        loop do
          page = Sidekiq.cluster.call("ListTasks", request, wait: SCAN_WAIT)
          yield page
          request = request.merge(pageToken: page["nextPageToken"] || break)
        end
      end

      def initialize(status, queue = nil)
        Compatibility.check_api
        @status = status
        @queue = queue
      end

      def size
        return Sidekiq.queues.counts.sum { |_, counts| counts[@status] } unless @queue

        Sidekiq.cluster.call("GetQueue", filter.slice(:queue)).dig("figures", "statuses", @status).to_i
      end

      # The options are those of ListTasks.
      def each(**options, &block)
        return enum_for(:each, **options) unless block_given?

        each_page(options) { |tasks, _notes| tasks.each(&block) }
      end

      # Yields at least the tasks whose payload contains the text. A note means that the server may have omitted some.
      def search(text, &block)
        seen = Set.new
        is_complete = true
        each_page({ payloadPart: text, newestFirst: true }) do |tasks, notes|
          is_complete &&= notes.nil?
          tasks.each { |task| block.call(task) if seen.add?(task.uuid) }
        end
        each(newestFirst: true) { |task| block.call(task) unless seen.include?(task.uuid) } unless is_complete
      end

      def find(jid)
        return [] if jid.to_s.empty?

        found = Sidekiq.cluster.call("FindTasks", { ids: [jid.to_s] }).fetch("tasks", [])
        found.select! { |row| row.key?("uuid") && row["status"] == @status && covers?(row["queue"]) }
        found.filter_map { |row| get(row["uuid"]) }
      end

      # The state keeps a job from being canceled once it has started.
      def delete(task)
        !get(task.uuid).nil? && Sidekiq.cluster.call("CancelTask", { uuid: task.uuid, currentState: task.state }).key?("task")
      rescue Rejected => e
        e.mismatch? ? false : raise
      end

      def update(task, **changes)
        target = { filter: filter(task.queue).update(uuids: [task.uuid]) }
        Sidekiq.cluster.call("UpdateTasks", { target:, **changes }).key?("changed")
      end

      def clear
        queues = @queue ? [@queue] : Sidekiq.queues.counts.select { |_, counts| counts[@status].positive? }.keys
        queues.each do |queue|
          target = { filter: filter(queue), maxTasks: BULK_SIZE }
          nil while (target[:pageToken] = Sidekiq.cluster.call("CancelTasks", { target: }, wait: SCAN_WAIT)["nextPageToken"])
        end
        true
      end

      private

      def each_page(options)
        covered = Hash.new { |known, queue| known[queue] = covers?(queue) }
        TaskList.pages({ filter:, pageSize: PAGE_SIZE, withPayload: true, **options }) do |page|
          yield page.fetch("tasks", []).filter_map { |row| Task.new(row["task"]) if covered[row["task"]["queue"]] }, page["notes"]
        end
      end

      def filter(queue = @queue)
        # To the server, an empty name means all queues.
        raise ArgumentError, "the name of a queue must not be empty" if queue == ""

        { statuses: [@status], queue: queue && Sidekiq.settings.server_queue(queue) }.compact
      end

      def covers?(server_queue) = @queue ? server_queue == filter[:queue] : Sidekiq.queues.registered?(server_queue)

      def get(uuid)
        found = Sidekiq.cluster.call("GetTask", { uuid: })
        Task.new(found["task"]) if found["status"] == @status
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Moves jobs from Corndogs back to Redis. A task is canceled only after Redis has its job.
    class Export
      BATCH = 200
      # Waiting tasks come last, because the others can become due meanwhile.
      STATUSES = %w[dead scheduled retrying waiting].freeze
      # KEYS: a marker, the destination, and the set of queues. The marker keeps an interrupted export from duplicating jobs.
      WRITE = <<~LUA
        if redis.call("EXISTS", KEYS[1]) == 1 then return end
        if string.sub(KEYS[2], 1, 6) == "queue:" then
          redis.call("SADD", KEYS[3], string.sub(KEYS[2], 7))
          redis.call("LPUSH", KEYS[2], ARGV[2])
        else
          redis.call("ZADD", KEYS[2], ARGV[1], ARGV[2])
        end
        redis.call("SET", KEYS[1], "", "EX", 604800)
      LUA

      def initialize(config)
        @staging = Staging.new(config)
      end

      def run
        moved = restore_staged
        Sidekiq.queues.counts.keys.product(STATUSES) do |name, status|
          queue = Sidekiq.settings.server_queue(name)
          TaskList.new(status, name).each.each_slice(BATCH) { |tasks| moved += move(queue, status, tasks) }
        end
        strays = MovedTasks.each_batch.map { |queue, status, uuids| [uuids.size, move_by_uuid(queue, status, uuids)] }
        left = Sidekiq.queues.counts.sum { |_, counts| counts.values.sum }
        { moved: moved + strays.sum(&:last), left: left + strays.sum { |found, exported| found - exported } }
      end

      private

      def move_by_uuid(queue, status, uuids)
        return 0 unless STATUSES.include?(status)

        request = { filter: { queue:, uuids:, statuses: [status] }, withPayload: true, pageSize: BATCH }
        rows = TaskList.enum_for(:pages, request).flat_map { |page| page.fetch("tasks", []) }
        move(queue, status, rows.map { |row| Task.new(row["task"]) })
      end

      def restore_staged
        moved = 0
        @staging.each_batch do |entries|
          missing = entries.reject { |entry| Sidekiq.cluster.call("GetTask", { uuid: entry.uuid }).key?("task") }
          write(missing) { @staging.delete(entries.map(&:uuid)) }
          moved += missing.size
        end
        moved
      end

      def move(queue, status, tasks)
        entries = tasks.filter_map { |task| entry(task, status) }
        return 0 if entries.empty?

        filter = { queue:, uuids: entries.map(&:uuid) }
        write(entries) { Sidekiq.cluster.call("CancelTasks", { target: { filter: } }) }
        entries.size
      end

      def entry(task, status)
        job = Payload.decode(task)
        job = Records.failure(task).merge(job) if status == "dead"
        key = { "waiting" => "queue:#{task.queue}", "dead" => "dead" }.fetch(status, job["retry_count"] ? "retry" : "schedule")
        Staging::Entry.new(task.uuid, key, Records.score(task).to_s, ::Sidekiq.dump_json(job))
      rescue Payload::Invalid, PlainTask::UnknownClass => e
        ::Sidekiq.logger.warn("Task #{task.uuid} stays in Corndogs: #{e.message}")
        nil
      end

      def write(entries)
        markers = entries.map { |entry| "corndogs:exported:#{entry.uuid}" }
        entries.zip(markers) do |entry, marker|
          @staging.redis("EVAL", WRITE, 3, marker, entry.key, "queues", entry.score, entry.json)
        end
        yield
        @staging.redis("DEL", *markers) if markers.any?
      end
    end
  end
end

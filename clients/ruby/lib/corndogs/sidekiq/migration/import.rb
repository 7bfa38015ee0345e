# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Moves jobs from Redis to Corndogs. In workers, it replaces the step of Sidekiq's poller, which deletes before it pushes.
    class Import
      BATCH = 200
      # Staged jobs are left over from a crash, or were rejected.
      RESUME_INTERVAL = 60

      def initialize(config)
        @config = config
        @staging = Staging.new(config)
        @resume_at = @scan_at = 0
      end

      # Other queues may belong to workers that still use Redis.
      def enqueue_jobs(*)
        moved = run(@config.capsules.values.flat_map(&:queues).uniq)[:moved]
        @config.logger.info("Moved #{moved} jobs from Redis to Corndogs") if moved.positive?
      end

      def terminate = @done = true

      def run(queues = nil)
        @moved = @denied = 0
        resume if Clock.now >= @resume_at
        names = queues || @staging.redis("SMEMBERS", "queues")
        names.each { |name| move_list("queue:#{name}") }
        move_sets(queues) if Clock.now >= @scan_at
        { moved: @moved, left: @staging.size + @denied + names.sum { |name| @staging.redis("LLEN", "queue:#{name}") } }
      rescue Unavailable
        @resume_at = 0
        raise
      end

      private

      def resume
        @staging.each_batch { |entries| @done ? break : submit(entries) }
        @resume_at = Clock.now + RESUME_INTERVAL
      end

      def move_list(key)
        until @done || (jobs = @staging.redis("LRANGE", key, -BATCH, -1)).empty?
          break if writable([key.delete_prefix("queue:")]).empty? || submit(@staging.stage(key, jobs.reverse)).zero?
        end
      end

      # The sets may have many jobs of other queues, so a longer scan is followed by a longer pause.
      def move_sets(queues)
        began = Clock.now
        TaskList::STATUSES.each_key { |key| move_set(key, queues) }
        @scan_at = Clock.now + [20 * (Clock.now - began), RESUME_INTERVAL].min
      end

      def move_set(key, queues)
        @staging.scan("ZSCAN", key) do |pairs|
          break if @done

          jobs = pairs.map(&:first).group_by { |json| ImportedJob.queue(json) }
          jobs = jobs.slice(*queues) if queues
          allowed = jobs.slice(*writable(jobs.keys)).values.flatten
          @denied += jobs.values.sum(&:size) - allowed.size
          submit(@staging.stage(key, allowed))
        end
      end

      # Staged jobs are out of reach of old workers, so nothing is staged unless the server has just responded, and permits it.
      def writable(names)
        return [] if names.empty?

        roles = Roles.fetch(retry_for: 2)
        names.select do |name|
          queue = Sidekiq.settings.server_queue(name || "default")
          raise Rejected, "this process lacks the role `submit`" if roles.missing(queue).include?("submit")

          Sidekiq.queues.register([queue], retry_for: 2)
          true
        rescue Rejected => e
          Background.warn("The jobs of #{queue} stay in Redis: #{e.message}")
          false
        end
      end

      def submit(entries)
        requests = entries.map { |entry| ImportedJob.request(entry).merge(uuid: entry.uuid) }
        moved = requests.group_by { |each| each[:queue] }.sum do |queue, group|
          Submits.batches(group).sum { |tasks| @staging.delete(submit_batch(queue, tasks)) }
        end
        @moved += moved
        moved
      end

      # Returns the uuids that Corndogs has. A shutdown waits for the poller, so it gives up soon.
      def submit_batch(queue, tasks)
        Sidekiq.queues.register([queue], retry_for: 2)
        results = Sidekiq.cluster.call("SubmitEach", { submits: tasks.map { |task| { task: } } }, retry_for: 2)["results"]
        tasks.zip(results).flat_map do |task, result|
          result["code"] && result["reason"] != "uuid_taken" ? reject(queue, result["message"]) : [task[:uuid]]
        end
      rescue Rejected => e
        Submits.halves(tasks, e)&.flat_map { |half| submit_batch(queue, half) } || reject(queue, e.message)
      end

      def reject(queue, message)
        Background.warn("A job of #{queue} stays in the Redis hash #{Staging::KEY}, and is offered again later: #{message}")
        []
      end
    end
  end
end

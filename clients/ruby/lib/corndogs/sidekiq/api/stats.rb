# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # Sidekiq::Stats. With Redis, Sidekiq keeps counting its processes and processed jobs there.
      module Stats
        SIZES = { enqueued: "waiting", scheduled_size: "scheduled", retry_size: "retrying", dead_size: "dead" }.freeze
        HISTORY = 99 * 86_400

        def queues = Sidekiq.queues.counts.transform_values { |counts| counts["waiting"] }.sort_by { |_, size| -size }.to_h

        def queue_summaries
          queues.map do |name, size|
            queue = ::Sidekiq::Queue.new(name)
            ::Sidekiq::Stats::QueueSummary.new(name:, size:, latency: queue.latency, paused: queue.paused?)
          end
        end

        def fetch_stats_fast!
          Compatibility.check_api
          Sidekiq.settings.redis? ? super : @stats = {}
          counts = Sidekiq.queues.counts
          SIZES.each { |name, status| @stats[name] = counts.sum { |_, each| each[status] } }
          @stats.update(default_queue_latency: counts.key?("default") ? ::Sidekiq::Queue.new.latency : 0.0)
        end

        def fetch_stats_slow!
          return @stats.update(server_totals) unless Sidekiq.settings.redis?

          enqueued = @stats[:enqueued]
          super
          @stats.update(enqueued:)
        end

        private

        def server_totals
          counts = Sidekiq.queues.counts
          events = counts.keys.flat_map { |name| daily_events(name) }
          completed, failed = %w[completed failed].map { |kind| events.sum { |day| day[kind].to_i } }
          running = counts.sum { |_, each| each["running"] }
          { processed: completed + failed, failed:, workers_size: running, processes_size: count_processes }
        end

        def daily_events(name)
          request = { queue: Sidekiq.settings.server_queue(name), since: ((Clock.wall - HISTORY) * 1e9).to_i }
          Sidekiq.cluster.call("GetHistory", request).fetch("steps", []).filter_map { |step| step["events"] }
        end

        # Each capsule is a worker, whose name begins with the host and the process id.
        def count_processes
          workers = Sidekiq.cluster.call("ListConnectedWorkers", { pageSize: 1000 }).fetch("workers", [])
          own = workers.select { |each| each["client"]&.start_with?("sidekiq/") && Sidekiq.queues.registered?(each["queues"][0]) }
          own.uniq { |each| each["name"].split(":").first(2) }.size
        end
      end
    end
  end
end

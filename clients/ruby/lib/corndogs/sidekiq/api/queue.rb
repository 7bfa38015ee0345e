# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # The class methods of Sidekiq::Queue.
      module Queues
        def all
          Compatibility.check_api
          Sidekiq.queues.counts.keys.map { |name| new(name) }
        end
      end

      # Sidekiq::Queue has the waiting tasks of a queue.
      module Queue
        def size = tasks.size
        def find_job(jid) = tasks.find(jid).first&.then { |task| Records.queued(task) }
        def clear = tasks.clear
        define_method(:💣) { clear }

        def each
          return enum_for(:each) unless block_given?

          tasks.each(newestFirst: true) { |task| yield Records.queued(task) }
        end

        def paused?
          Sidekiq.cluster.call("GetQueue", { queue: Sidekiq.settings.server_queue(name) }).dig("settings", "paused") == true
        end

        def latency
          Compatibility.check_api
          lines = Sidekiq.cluster.call("GetQueueFigures", { queue: Sidekiq.settings.server_queue(name) }).fetch("lines", [])
          line = lines.find { |each| each["state"] == "submitted" } or return 0.0
          line["longestWaitMs"].to_i / 1000.0
        end

        private

        def tasks = TaskList.new("waiting", name)
      end

      # Sidekiq::JobRecord. Sidekiq::Web builds records from their JSON, without a task.
      module JobRecord
        attr_accessor :corndogs_task

        def delete
          tasks = TaskList.new("waiting", queue)
          task = corndogs_task || tasks.find(jid).first
          !task.nil? && tasks.delete(task)
        end
      end
    end
  end
end

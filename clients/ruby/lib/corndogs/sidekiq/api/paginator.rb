# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # The lists in Sidekiq::Web, which bypass the API.
      module Paginator
        SETS = { "schedule" => :ScheduledSet, "retry" => :RetrySet, "dead" => :DeadSet }.freeze

        def page(key, number = 1, size = 25, options = nil)
          return super if Compatibility.testing? || !(SETS.key?(key) || key.start_with?("queue:"))

          number = [number.to_i, 1].max
          reverse = options&.fetch(:reverse, false)
          total, items = SETS.key?(key) ? Paginator.set(key, reverse) : Paginator.queue(key.delete_prefix("queue:"), reverse)
          [number, total, size.positive? ? items.drop((number - 1) * size).first(size) : []]
        end

        def self.queue(name, oldest_first)
          tasks = TaskList.new("waiting", name)
          [tasks.size, tasks.each(newestFirst: !oldest_first).lazy.map { |task| Records.queued(task).value }]
        end

        def self.set(name, latest_first)
          set = ::Sidekiq.const_get(SETS.fetch(name)).new
          order = name == "dead" ? "uuid" : "due_time"
          entries = latest_first ? set.lazy : set.corndogs_tasks.each(order:).lazy.map { |task| Records.sorted(set, task) }
          [set.size, entries.map { |entry| [entry.value, entry.score] }]
        end
      end
    end
  end
end

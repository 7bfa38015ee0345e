# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Finds this application's jobs in the queues that it has never used, to which an operator has moved them.
    module MovedTasks
      class << self
        # Yields the server's name of a queue, a status, and some of the uuids that have it.
        def each_batch
          return enum_for(:each_batch) unless block_given?

          Sidekiq.queues.unregistered.each do |queue|
            TaskList.pages({ filter: { queue: }, withPayload: true, pageSize: Export::BATCH }) do |page|
              own = page.fetch("tasks", []).select { |row| own?(Task.new(row["task"]), queue) }
              own.group_by { |row| row["status"] }.each { |status, rows| yield queue, status, rows.map { _1["task"]["uuid"] } }
            end
          end
        end

        private

        # Jobs stored by 0.4.0 have no prefix in their payload.
        def own?(task, queue)
          prefix = Sidekiq.settings.queue_prefix
          stored = Payload.prefix(task)
          return stored == prefix if stored

          task.labels.key?(Task::JID) && queue.start_with?(prefix) && !Sidekiq.queues.used_by_others?(queue)
        end
      end
    end
  end
end

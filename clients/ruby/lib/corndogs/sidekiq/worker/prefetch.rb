# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Decides how many tasks to claim beyond the idle threads, so that short jobs don't wait for a commit each.
    class Prefetch
      # The seconds of work to hold in advance.
      HORIZON = 0.03
      MAX_TASKS = 100
      # A task that gets no thread in this time returns to its queue.
      MAX_WAIT = 0.5
      # Prefetched tasks would occupy the capacity of limits.
      PAUSE_AFTER_LIMIT = 60

      def initialize(slots)
        @slots = slots
        @run_time = Float(slots)
        @resume_at = Sidekiq.settings.prefetch? ? 0 : Float::INFINITY
      end

      def size = @backlog && Clock.now >= @resume_at ? [@slots * HORIZON / @run_time, MAX_TASKS].min.floor : 0

      def ran(seconds) = @run_time = (0.8 * @run_time) + (0.2 * seconds)

      # The running jobs are longer than the earlier ones.
      def stalled = @run_time = Float(@slots)

      def claimed(tasks, requested)
        @backlog = tasks.size == requested
        limited = tasks.any? { |task| task.reserved? && task.attempt == 1 }
        @resume_at = [@resume_at, Clock.now + PAUSE_AFTER_LIMIT].max if limited
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Durations use the monotonic clock, which libraries such as Timecop leave alone.
    module Clock
      # The server's timestamps overflow soon afterwards.
      LATEST = 9e9
      # The server rejects much earlier timestamps, as mistaken units.
      EARLIEST = 1e9

      def self.now = Process.clock_gettime(Process::CLOCK_MONOTONIC)
      def self.wall = Process.clock_gettime(Process::CLOCK_REALTIME)
      def self.due_time(time) = (time.to_f.clamp(wall, LATEST).to_r * 1_000_000_000).round
      def self.past_time(time) = (time.clamp(EARLIEST, wall).to_r * 1_000_000_000).round

      # Rounds only once, so that a job's score equals the time for which it was scheduled.
      def self.seconds(nanoseconds) = nanoseconds.to_i.divmod(1_000_000_000).then { |whole, rest| whole + (rest / 1e9) }

      # A timestamp in a job: seconds in Sidekiq 7, and milliseconds since.
      def self.job_time(seconds) = ::Sidekiq::MAJOR >= 8 ? (seconds * 1000).to_i : seconds
    end
  end
end

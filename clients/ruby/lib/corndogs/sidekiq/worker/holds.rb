# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Keeps the keys and limits of the jobs that outlive a shutdown, so briefly that they are free soon after the exit.
    module Holds
      DURATION = 3
      INTERVAL = 1

      class << self
        # Waits briefly for the first renewals. Ruby ends the threads at exit, and a job reports its own end.
        def follow(leases)
          deadline = Clock.now + INTERVAL
          renewed = Queue.new
          leases.each do |lease|
            lease.lost_at ||= Clock.now
            Background.repeat("hold") { renew(lease) { renewed << lease } }
          end
          sleep 0.01 until renewed.size >= leases.size || Clock.now > deadline
        end

        private

        def renew(lease)
          raise StopIteration if lease.stopped? || lease.outlived_hold?

          begin
            Sidekiq.cluster.call("ExtendTask", lease.target.update(timeout: DURATION, omitPayload: true), retry_for: 0)
          rescue Rejected => e
            raise unless e.code == "failed_precondition"
          end
          yield
          sleep INTERVAL
        end
      end
    end
  end
end

# frozen_string_literal: true

require "English"

module Corndogs
  module Sidekiq
    module Patches
      # Sends jobs to Corndogs, after Sidekiq has validated them and run the client middleware.
      module Client
        # An application may load sidekiq-unique-jobs after `install`.
        def middleware(...)
          UniqueJobs.install
          super
        end

        private

        def raw_push(jobs)
          return super if Compatibility.testing? || !Compatibility.own_pool?(@redis_pool)

          work = Work.current
          jobs = jobs.reject { |job| work.adopt(job, $ERROR_INFO) } if work
          # An outage must neither fail a running job, nor lose the tick that a scheduler has already recorded.
          Submits.push(jobs, retry_for: work ? Float::INFINITY : :until_shutdown)
          true
        rescue Error
          UniqueJobs.unlock(jobs)
          raise
        end
      end
    end
  end
end

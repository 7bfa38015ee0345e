# frozen_string_literal: true

require "English"

module Corndogs
  module Sidekiq
    module Patches
      # Sends jobs to Corndogs, after Sidekiq has validated them and run the client middleware.
      module Client
        private

        def raw_push(jobs)
          testing = defined?(::Sidekiq::Testing) && (::Sidekiq::Testing.fake? || ::Sidekiq::Testing.inline?)
          return super if testing || !Compatibility.own_pool?(@redis_pool)

          work = Work.current
          jobs = jobs.reject { |job| work.adopt(job, $ERROR_INFO) } if work
          # An outage must not fail a running job.
          Submits.push(jobs, retry_for: work && Float::INFINITY)
          true
        end
      end
    end
  end
end

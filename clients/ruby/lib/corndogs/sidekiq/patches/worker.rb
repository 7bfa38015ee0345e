# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Patches
      # Ties the fetcher to the life of its capsule.
      module Manager
        # Otherwise, each processor thread could create its own fetcher.
        def start
          capsule.fetcher
          super
        end

        def quiet = super.tap { capsule.fetcher.quiet }

        def stop(deadline)
          super
        ensure
          capsule.fetcher.stop(deadline)
        end
      end

      # Sidekiq acknowledges only some attempts, but each one has a lease to end.
      module Processor
        private

        def process(work) = work.is_a?(Work) ? work.process { super } : super
        def execute_job(*) = Work.current ? Work.current.perform { super } : super
      end

      # Leaves all decisions about retries to Sidekiq, and observes them.
      module JobRetry
        def redis = Work.current ? yield(Work.current.decision) : super

        def global(*)
          super
        rescue ::Sidekiq::JobRetry::Handled => e
          # Without a failure in `local`, Skip means that a middleware has dealt with the job.
          Work.current&.error = e.cause || e unless e.is_a?(::Sidekiq::JobRetry::Skip)
          raise
        end

        def local(instance, json, *)
          return super unless Work.current&.task&.exhausted?

          error = WorkerLost.new("the job has no attempts left: #{Work.current.task.last_error}")
          error.set_backtrace(Losses.hung_stack(Work.current.task) || caller)
          job = ::Sidekiq.load_json(json).update("error_class" => error.class.name, "error_message" => error.message)
          retries_exhausted(instance, job, error)
          raise ::Sidekiq::JobRetry::Handled, cause: error
        end

        private

        # Before Sidekiq 7.3, failures also end in Skip.
        def process_retry(*, error)
          Work.current&.error = error
          super
        end
      end

      # Sidekiq polls less often with more processes, but each one imports only its own queues.
      module Poller
        # sidekiq-cron waits for its poller, a subclass, before the launcher learns of the shutdown.
        def terminate
          WorkerProcess.stop
          super
        end

        private

        def scaled_poll_interval(_processes) = super(1)
      end

      # Runs the checks when the application has loaded completely.
      module Launcher
        # Active Job swallows the errors of `discard_on`, and of `retry_on` with a block.
        def self.observe_active_job
          ::ActiveSupport::Notifications.subscribe(/\A(discard|retry_stopped)\.active_job\z/) do |*, event|
            Work.current.error = event[:error] if Work.current&.active_job?(event[:job].job_id)
          end
        end

        def run(...)
          Compatibility.check_worker(config)
          [UniqueJobs, Throttling].each(&:install)
          Launcher.observe_active_job if defined?(::ActiveSupport::Notifications)
          WorkerProcess.start(embedded: @embedded)
          super
        end

        def quiet
          WorkerProcess.stop
          super
        end

        def stop
          super
        ensure
          Sidekiq.log_sender&.flush
        end
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # sidekiq-unique-jobs keeps its locks in Redis. These patches cover the places where it expects the jobs there too.
    module UniqueJobs
      ENDED = %w[dead completed canceled expired].freeze

      # The strategy `on_conflict: :replace`.
      module Replace
        def delete_job_by_digest = super || (UniqueJobs.delete_holder(lock_digest) if UniqueJobs.stored?(redis_pool))
      end

      # The reaper deletes each lock whose job it cannot find.
      module Reaper
        def belongs_to_job?(digest) = super || UniqueJobs.held?(digest)
      end

      # On Redis, a job passes the client middleware again when it becomes due, and may get its lock only then.
      module Server
        def call(instance, job, queue, *)
          task = Work.current&.task
          client = ::SidekiqUniqueJobs::Middleware::Client
          return super unless task&.jid == job["jid"] && task&.deferred? && config.client_middleware.exists?(client)

          is_admitted = false
          client.new.call(instance.class, job, queue, nil) { is_admitted = true }
          super if is_admitted
        end
      end

      class << self
        # Bundler may have loaded only its version.
        def loaded? = !defined?(::SidekiqUniqueJobs::Middleware).nil?

        def install
          return if !loaded? || ::SidekiqUniqueJobs::Middleware::Server.include?(Server)

          Compatibility.check_gems
          ::SidekiqUniqueJobs::OnConflict::Replace.prepend(Replace)
          ::SidekiqUniqueJobs::Orphans::RubyReaper.prepend(Reaper)
          ::SidekiqUniqueJobs::Middleware::Server.prepend(Server)
        end

        def check_worker
          return unless loaded?

          name = ::SidekiqUniqueJobs.config.reaper
          return unless ::SidekiqUniqueJobs::Orphans::Reaper::REAPERS[name].to_s.end_with?("LuaReaper")

          raise Unsupported, "sidekiq-unique-jobs' `reaper = #{name.inspect}` would delete the locks of all jobs; use :ruby"
        end

        # After a failed enqueue, a lock without a job would drop the application's next tries.
        def unlock(jobs)
          jobs.each { |job| ::SidekiqUniqueJobs::Locksmith.new(job).unlock if job["lock_digest"] } if loaded?
        end

        def stored?(pool) = !Compatibility.testing? && (pool.nil? || Compatibility.own_pool?(pool))

        def held?(digest)
          holders(digest).each_slice(100).any? do |ids|
            Sidekiq.cluster.call("FindTasks", { ids: }).fetch("tasks", []).any? { |row| !ENDED.include?(row["status"]) }
          end
        end

        # Returns the payload of the deleted job.
        def delete_holder(digest)
          holders(digest).product(%w[scheduled retrying waiting]) do |jid, status|
            tasks = TaskList.new(status)
            deleted = tasks.find(jid).find { |task| tasks.delete(task) }
            return deleted.payload if deleted
          end
          nil
        end

        private

        def holders(digest) = ::SidekiqUniqueJobs.redis { _1.call("HKEYS", ::SidekiqUniqueJobs::Key.new(digest).locked) }
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    module Api
      # Sidekiq::ScheduledSet, RetrySet and DeadSet.
      module JobSet
        SORTED_TOGETHER = 1000
        WILDCARDS = /\[.*?\]|\\.|[*?]/m
        MAX_SEARCHED_TEXT = 200

        def self.stored?(set) = set.is_a?(::Sidekiq::JobSet) && TaskList::STATUSES.key?(set.name)

        def corndogs_tasks = TaskList.new(TaskList::STATUSES.fetch(name))
        def size = corndogs_tasks.size
        def clear = corndogs_tasks.clear
        define_method(:💣) { clear }

        # The server's order by uuid stays stable while the block reschedules jobs.
        def each
          return enum_for(:each) unless block_given?

          corndogs_tasks.each(newestFirst: true).each_slice(SORTED_TOGETHER) do |tasks|
            tasks.sort_by { |task| -Records.score(task) }.each { |task| yield Records.sorted(self, task) }
          end
        end

        def scan(pattern, _count = nil)
          return enum_for(:scan, pattern) unless block_given?

          glob = pattern.include?("*") ? pattern : "*#{pattern}*"
          corndogs_tasks.search(glob.split(WILDCARDS).max_by(&:size).to_s[0, MAX_SEARCHED_TEXT]) do |task|
            entry = Records.sorted(self, task)
            yield entry if File.fnmatch?(glob, entry.value)
          end
        end

        def find_job(jid) = entries_of(jid).first

        def fetch(score, jid = nil)
          scores = score.is_a?(Range) ? score.begin.to_f..score.end.to_f : score.to_f..score.to_f
          (jid ? entries_of(jid) : self).select { |entry| scores.cover?(entry.score) }.sort_by(&:score)
        end

        def schedule(time, job)
          request = Submits.request(job.transform_keys(&:to_s).update("at" => time.to_f))
          Submits.submit([name == "dead" ? Submits.dead(request) : request]).size
        end

        def delete_by_jid(score, jid) = !jid.nil? && fetch(score, jid).any?(&:delete)
        alias delete delete_by_jid

        def delete_by_value(_name, json) = entries_of(::Sidekiq.load_json(json)["jid"]).any?(&:delete)
        def remove_job(entry) = (yield entry.value if entry.delete)
        def pop_each = sort_by(&:score).each { |entry| yield entry.value, entry.score if entry.delete }

        private

        def entries_of(jid) = corndogs_tasks.find(jid).map { |task| Records.sorted(self, task) }
      end

      # Earlier versions of Sidekiq define these in each set's class.
      module BulkActions
        def retry_all = each(&:retry)

        # Sidekiq stopped notifying by default when it moved this method to JobSet.
        def kill_all(notify_failure: !::Sidekiq::JobSet.method_defined?(:kill_all), **options)
          each { |entry| entry.kill(notify_failure:, **options) }
        end
      end

      # The additions of Sidekiq::DeadSet.
      module DeadSet
        def self.notify(job, options)
          return if options[:notify_failure] == false

          error = options[:ex] || RuntimeError.new("Job killed by API").tap { |created| created.set_backtrace(caller) }
          ::Sidekiq.default_configuration.death_handlers.each { |handler| handler.call(job, error) }
        end

        def kill(json, options = {})
          job = ::Sidekiq.load_json(json)
          schedule(0, job)
          DeadSet.notify(job, options)
          true
        end

        def trim = raise(Unsupported, "Sidekiq::DeadSet#trim is not supported; use `corndogs queue set --dead-retention`")
      end
    end
  end
end

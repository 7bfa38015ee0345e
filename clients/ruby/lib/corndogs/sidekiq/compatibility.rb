# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Stops an application whose gems or settings would be bypassed.
    module Compatibility
      LIMITS = "Corndogs' rate and concurrency limits (`corndogs limit set`)"
      SCHEDULES = "Corndogs' schedules (`corndogs schedule create`)"
      UNIQUE_KEYS = "the option `corndogs` with `unique_key` and `unique_mode`"
      # By constant: the gem, and its replacement.
      INCOMPATIBLE = {
        "Sidekiq::LimitFetch" => ["sidekiq-limit_fetch", LIMITS],
        "Sidekiq::Pro" => ["Sidekiq Pro", "the open-source Sidekiq"]
      }.freeze
      NEED_REDIS = {
        "Sidekiq::Cron" => ["sidekiq-cron", SCHEDULES], "SidekiqScheduler" => ["sidekiq-scheduler", SCHEDULES],
        "Sidekiq::Throttled" => ["sidekiq-throttled", LIMITS],
        "SidekiqUniqueJobs" => ["sidekiq-unique-jobs", UNIQUE_KEYS]
      }.freeze
      # The gems whose private methods are patched.
      VERSIONS = {
        "Sidekiq::Throttled" => ["sidekiq-throttled", ">= 1.4", "< 3"], "SidekiqUniqueJobs" => ["sidekiq-unique-jobs", "~> 8.0"]
      }.freeze
      THROTTLED_FETCH = "Sidekiq::Throttled::Patches::ThrottledRetriever"
      DEAD_SET_DEFAULTS = { dead_max_jobs: 10_000, dead_timeout_in_seconds: 180 * 86_400 }.freeze

      class << self
        def check_gems
          unless [7, 8].include?(::Sidekiq::VERSION.to_i)
            raise Unsupported, "Corndogs supports Sidekiq 7 and 8, but this is #{::Sidekiq::VERSION}"
          end

          INCOMPATIBLE.merge(Sidekiq.settings.redis? ? {} : NEED_REDIS).each do |constant, (name, replacement)|
            next unless Object.const_defined?(constant, false)

            alternative = ", or remove `redis: false`" if NEED_REDIS.key?(constant)
            raise Unsupported, "#{name} would not work with Corndogs; replace it with #{replacement}#{alternative}"
          end
          check_versions
        end

        def check_worker(config)
          check_gems
          UniqueJobs.check_worker
          foreign = [config[:fetch_class], config[:scheduled_enq], *fetch_patches] - [Fetch, Import, ::Sidekiq::BasicFetch]
          raise Unsupported, "#{foreign.first.inspect} fetches jobs from Redis; remove it" unless foreign.empty?

          DEAD_SET_DEFAULTS.each do |name, default|
            config.logger.warn("Corndogs ignores #{name}; use `corndogs queue set --dead-retention`") if config[name] != default
          end
        end

        # Any other pool is a shard, or the Redis of another application. The getters would create the pools too early.
        def own_pool?(pool)
          config = ::Sidekiq.default_configuration
          owners = [config, Thread.current[:sidekiq_capsule], *config.capsules.values]
          owners.any? { |owner| owner.instance_variable_get(:@redis).equal?(pool) }
        end

        def testing? = defined?(::Sidekiq::Testing) ? ::Sidekiq::Testing.fake? || ::Sidekiq::Testing.inline? : false

        def check_api
          pool = Thread.current[:sidekiq_redis_pool]
          return if pool.nil? || own_pool?(pool)

          raise Unsupported, "Sidekiq's API reads Corndogs, and doesn't support Sidekiq::Client.via or Sidekiq::Web.redis_pool="
        end

        private

        def check_versions
          VERSIONS.each do |constant, (name, *supported)|
            next unless Object.const_defined?(constant, false)

            version = Object.const_get("#{constant}::VERSION") if Object.const_defined?("#{constant}::VERSION")
            next if version && Gem::Requirement.new(supported).satisfied_by?(Gem::Version.new(version).release)

            raise Unsupported, "Corndogs supports #{name} #{supported.join(", ")}, but this is #{version || "unknown"}; " \
                               "change its version, or replace it with #{NEED_REDIS.fetch(constant).last}"
          end
        end

        def fetch_patches
          ::Sidekiq::BasicFetch.ancestors.select { _1.method_defined?(:retrieve_work, false) && _1.name != THROTTLED_FETCH }
        end
      end
    end
  end
end

# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # `install(redis: false)` turns off Sidekiq's own uses of Redis, and makes all others raise.
    module WithoutRedis
      # Takes the place of a Redis connection. Sidekiq::Testing opens a pipeline, but sends no command.
      class Connection
        def pipelined = yield(self)
        def close = nil
        def respond_to_missing?(*) = false

        def method_missing(command, *)
          user = caller_locations.find { |frame| frame.path != __FILE__ }
          raise Unsupported, "#{user} needs Redis (#{command}); remove `redis: false` from Corndogs::Sidekiq.install"
        end
      end

      # Satisfies the checks at Sidekiq's startup.
      module Config
        def redis_info = { "redis_version" => "7.2.0", "maxmemory_policy" => "noeviction" }
        def new_redis_pool(size, *) = ConnectionPool.new(size:) { Connection.new }
      end

      # Keeps the lifecycle events of the heartbeat.
      module Launcher
        private

        def flush_stats = nil

        define_method(:❤) do
          fire_event(:heartbeat)
          fire_event(:beat, oneshot: false)
        end
      end

      # There is nothing to import.
      module Poller
        def start = nil
      end

      # The server has its own statistics.
      module ExecutionTracker
        def flush(*) = reset
      end

      # Points to the dashboard, because each of Sidekiq's pages needs Redis.
      module Web
        TEXT = "This application's jobs are in Corndogs. Open the Corndogs dashboard, at the server's --http-listen address.\n"

        def call(_env) = [200, { "content-type" => "text/plain" }, [TEXT]]
      end

      def self.install
        require "sidekiq/metrics/tracking"
        ::Sidekiq::Config.prepend(Config)
        ::Sidekiq::Launcher.prepend(Launcher)
        ::Sidekiq::Scheduled::Poller.prepend(Poller)
        ::Sidekiq::Metrics::ExecutionTracker.prepend(ExecutionTracker)
        # Applications load it later, in their routes.
        require "sidekiq/web"
        ::Sidekiq::Web.prepend(Web)
      end
    end
  end
end

# frozen_string_literal: true

require "sidekiq"

require_relative "sidekiq/version"
require_relative "sidekiq/errors"
require_relative "sidekiq/clock"
require_relative "sidekiq/settings"
require_relative "sidekiq/compatibility"
require_relative "sidekiq/roles"
require_relative "sidekiq/transport/cluster"
require_relative "sidekiq/transport/endpoint"
require_relative "sidekiq/transport/http_socket"
require_relative "sidekiq/transport/node"
require_relative "sidekiq/jobs/job_options"
require_relative "sidekiq/jobs/mail_functions"
require_relative "sidekiq/jobs/payload"
require_relative "sidekiq/jobs/plain_task"
require_relative "sidekiq/jobs/queue_registry"
require_relative "sidekiq/jobs/submits"
require_relative "sidekiq/jobs/task"
require_relative "sidekiq/logs/attempt_log"
require_relative "sidekiq/logs/log_buffer"
require_relative "sidekiq/logs/log_capture"
require_relative "sidekiq/logs/log_round"
require_relative "sidekiq/logs/log_sender"
require_relative "sidekiq/worker/background"
require_relative "sidekiq/worker/claims"
require_relative "sidekiq/worker/fetch"
require_relative "sidekiq/worker/handover"
require_relative "sidekiq/worker/holds"
require_relative "sidekiq/worker/lease"
require_relative "sidekiq/worker/leases"
require_relative "sidekiq/worker/losses"
require_relative "sidekiq/worker/completions"
require_relative "sidekiq/worker/outcomes"
require_relative "sidekiq/worker/prefetch"
require_relative "sidekiq/worker/report"
require_relative "sidekiq/worker/retry_decision"
require_relative "sidekiq/worker/successor"
require_relative "sidekiq/worker/work"
require_relative "sidekiq/worker/worker_process"
require_relative "sidekiq/api/job_set"
require_relative "sidekiq/api/overrides"
require_relative "sidekiq/api/paginator"
require_relative "sidekiq/api/queue"
require_relative "sidekiq/api/records"
require_relative "sidekiq/api/sorted_entry"
require_relative "sidekiq/api/stats"
require_relative "sidekiq/api/task_list"
require_relative "sidekiq/gems/throttling"
require_relative "sidekiq/gems/unique_jobs"
require_relative "sidekiq/migration/export"
require_relative "sidekiq/migration/import"
require_relative "sidekiq/migration/imported_job"
require_relative "sidekiq/migration/moved_tasks"
require_relative "sidekiq/migration/staging"
require_relative "sidekiq/patches/client"
require_relative "sidekiq/patches/without_redis"
require_relative "sidekiq/patches/worker"
require_relative "sidekiq/installation"

module Corndogs
  # Stores the jobs of a Sidekiq application in Corndogs. In this namespace, Sidekiq itself is `::Sidekiq`.
  module Sidekiq
    class << self
      # @api private
      attr_reader :settings, :cluster, :queues, :mail_functions, :log_sender

      # Makes this process enqueue, run and inspect its jobs in Corndogs. It doesn't connect yet.
      def install(**options)
        configure(options)
        Installation.run(::Sidekiq.default_configuration)
        nil
      end

      # The task of the job that this thread is running, or nil.
      def current_task = Work.current&.task

      # Moves the jobs of all queues from Redis to Corndogs. Without `install`, it takes the same options.
      def import(**options)
        configure(options) if settings.nil? || options.any?
        Import.new(::Sidekiq.default_configuration).run
      end

      # Moves the jobs that are not running from Corndogs to Redis. Without `install`, it takes the same options.
      def export(**options)
        configure(options) if settings.nil? || options.any?
        Export.new(::Sidekiq.default_configuration).run
      end

      private

      def configure(options)
        @settings = Settings.new(**options)
        @cluster = Cluster.new(settings)
        @queues = QueueRegistry.new
        @mail_functions = MailFunctions.new
        @log_sender = (LogSender.new(settings) unless settings.logs == :off)
      end
    end
  end
end

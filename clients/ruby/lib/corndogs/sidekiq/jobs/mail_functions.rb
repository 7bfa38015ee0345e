# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Names the function of a mail after its action, such as `UserMailer#welcome`.
    class MailFunctions
      RAILS_JOBS = %w[ActionMailer::MailDeliveryJob ActionMailer::DeliveryJob].freeze
      # A custom `delivery_job` is recognized by its arguments, because an import cannot rely on loading its class.
      DELIVERY_METHODS = %w[deliver_now deliver_now!].freeze
      RECHECK_AFTER = 10
      MAX_PAUSED_KEYS = 10

      def initialize
        @checks = {}
        @lock = Mutex.new
      end

      # Returns nil if the job's class is its function.
      def of(job_class, arguments, server_queue, retry_for:)
        mailer, action, method = arguments
        is_custom = DELIVERY_METHODS.include?(method) && [mailer, action].all?(String)
        "#{mailer}##{action}" if RAILS_JOBS.include?(job_class) || (is_custom && !in_use?(job_class, server_queue, retry_for))
      end

      private

      # A stored pause or limit may name a custom job's class as the function. Its mails must not escape that.
      def in_use?(name, queue, retry_for)
        in_use, valid_until = @lock.synchronize { @checks[[name, queue]] }
        return in_use if valid_until && Clock.now < valid_until

        in_use = named_on_server?(name, queue, retry_for)
        @lock.synchronize { @checks[[name, queue]] = [in_use, Clock.now + RECHECK_AFTER] }
        in_use
      end

      def named_on_server?(name, queue, retry_for)
        pauses = Sidekiq.cluster.call("GetQueue", { queue: }, retry_for:).dig("settings", "pausedFunctions").to_a
        return true if pauses.any? { |pause| pause["function"] == name }

        limits(queue, retry_for).any? { |limit| keys(limit, name, retry_for).any? { |key| key.split("/").include?(name) } }
      rescue Rejected
        # Without the role `read`, there may be such a limit.
        true
      end

      def limits(queue, retry_for)
        all = Sidekiq.cluster.call("GetLimits", {}, retry_for:).fetch("limits", [])
        all.select { |limit| limit.fetch("by", []).include?("function") && limit.fetch("queues", [queue]).include?(queue) }
      end

      # The keys with an amount or a pause of their own.
      def keys(limit, name, retry_for)
        request = { name: limit["name"], find: name, maxKeys: MAX_PAUSED_KEYS }
        uses = Sidekiq.cluster.call("GetLimits", request, retry_for:).fetch("uses", [])
        paused = uses.filter_map { |use| use["key"] if use["pausedUntil"] }
        paused + limit.values_at("amounts", "tiers").compact.flat_map(&:keys)
      end
    end
  end
end

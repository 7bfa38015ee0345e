# frozen_string_literal: true

require "digest"

module Corndogs
  module Sidekiq
    # Translates `sidekiq_options corndogs: …` to the fields of a submit.
    module JobOptions
      NAMES = %w[labels costs unique_key unique_mode priority max_attempts].freeze
      UNIQUE_MODES = { "keep" => nil, "replace" => "UNIQUE_MODE_REPLACE", "debounce" => "UNIQUE_MODE_DEBOUNCE" }.freeze

      class << self
        # Returns plain data, which the payload can store.
        def resolve(job)
          options = job["corndogs"]
          options = options.call(*arguments(job)) || {} if options.respond_to?(:call)
          unless options.is_a?(Hash) && (options.keys.map(&:to_s) - NAMES).empty? && plain?(options)
            raise ArgumentError, "the option `corndogs` must be a hash with plain values for any of #{NAMES.join(", ")}, " \
                                 "or a lambda that returns one, got #{options.inspect}"
          end
          options.transform_keys(&:to_s)
        end

        # The options of the job's class. A process without this gem omits them, or stores their lambda as a string.
        def declared(job)
          options = nil
          ::Sidekiq.default_configuration[:reloader].call do
            own = Object.const_get(job["wrapped"] || job["class"]).get_sidekiq_options["corndogs"]
            options = own && resolve(job.merge("corndogs" => own))
          rescue NameError
            # The job reports a missing class when it runs.
            nil
          end
          options
        end

        def fields(options, job)
          {
            metadata: options["labels"].to_h.compact.to_h { |name, value| [name.to_s, value.to_s] },
            costs: options["costs"]&.transform_values(&:ceil),
            uniqueKey: unique_key(options["unique_key"], job),
            uniqueMode: (unique_mode(options["unique_mode"] || "keep") if options["unique_key"]),
            priority: options["priority"],
            maxAttempts: max_attempts(options["max_attempts"]),
            queueMaxAttempts: options["max_attempts"].nil?
          }.compact
        end

        private

        # The protocol's 0 is unlimited.
        def max_attempts(attempts)
          raise ArgumentError, "max_attempts must not be 0; for no repetition, use 1; for no limit, use -1" if attempts.eql?(0)

          attempts == -1 ? 0 : attempts
        end

        def plain?(value) = value.is_a?(Hash) ? value.each_value.all? { |each| plain?(each) } : !value.is_a?(Proc)

        def arguments(job)
          data = Payload.active_job(job)
          data ? ::ActiveJob::Arguments.deserialize(data["arguments"]) : job["args"]
        end

        def unique_mode(name)
          UNIQUE_MODES.fetch(name.to_s) do
            raise ArgumentError, "unique_mode: must be one of #{UNIQUE_MODES.keys.join(", ")}, got #{name.inspect}"
          end
        end

        def unique_key(key, job)
          return unless key
          return key.to_s unless key == true

          call = Payload.active_job(job)&.values_at("job_class", "arguments") || job.values_at("class", "args")
          Digest::SHA256.hexdigest(::Sidekiq.dump_json(call))
        end
      end
    end
  end
end

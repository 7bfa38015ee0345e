# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Converts a job from one of Redis' lists or sets to a submit.
    module ImportedJob
      class << self
        def request(entry)
          queue = entry.key[/\Aqueue:(.*)/, 1]
          job = parse(entry.json) or return unreadable(entry, queue)
          request = job_request(job.merge({ "queue" => queue, "at" => entry.score.to_f }.compact))
          entry.key == "dead" ? dead(request, job, entry.score.to_f) : request
        end

        # Nil for an unreadable job.
        def queue(json) = parse(json)&.fetch("queue", "default")

        private

        def dead(request, job, died_at)
          error = job.values_at("error_class", "error_message").compact.join(": ").byteslice(0, 1024).scrub("")
          metadata = request[:metadata].merge(Task::IMPORTED_ERROR => error.gsub(/[[:cntrl:]]/, " "))
          Submits.dead(request).update(metadata:, notBefore: Clock.past_time(died_at))
        end

        # Redis has accepted the job, so it is no duplicate.
        def job_request(job)
          options = job["corndogs"].is_a?(Hash) ? job["corndogs"] : JobOptions.declared(job)
          Submits.request(job.except("corndogs").update({ "corndogs" => options }.compact)).except(:uniqueKey, :uniqueMode)
        rescue Unavailable
          raise
        rescue StandardError => e
          Background.warn("A job of #{job["wrapped"] || job["class"]} is imported without its option `corndogs`: #{e.class}")
          Submits.request(job.except("corndogs"))
        end

        def unreadable(entry, queue)
          Submits::DEAD.merge(queue: Sidekiq.settings.server_queue(queue || "default"), payload: [entry.json].pack("m0"))
        end

        def parse(json)
          job = ::Sidekiq.load_json(json)
          job if Payload.job?(job) && ::Sidekiq.dump_json(job)
        rescue JSON::JSONError, EncodingError
          nil
        end
      end
    end
  end
end

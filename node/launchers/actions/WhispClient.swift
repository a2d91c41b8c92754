// The API client that OpenWhisk's Swift image gives to actions. It needs the annotation `provide-api-key`.

@preconcurrency import Glibc
import Foundation
import FoundationNetworking

extension Whisk {
    typealias Object = [String: Any]

    nonisolated(unsafe) static var baseUrl = ProcessInfo.processInfo.environment["__OW_API_HOST"]
    nonisolated(unsafe) static var apiKey = ProcessInfo.processInfo.environment["__OW_API_KEY"]

    static func invoke(actionNamed name: String, withParameters body: Object, blocking: Bool = true) -> Object {
        WhispCall("POST", "actions", name, body, query: "?blocking=\(blocking)").wait()
    }

    static func invoke(actionNamed name: String, withParameters body: Object, blocking: Bool = true) async throws -> Data {
        try await WhispCall("POST", "actions", name, body, query: "?blocking=\(blocking)").send()
    }

    static func trigger(eventNamed name: String, withParameters body: Object) -> Object {
        WhispCall("POST", "triggers", name, body).wait()
    }

    static func trigger(eventNamed name: String, withParameters body: Object) async throws -> Data {
        try await WhispCall("POST", "triggers", name, body).send()
    }

    static func createTrigger(triggerNamed name: String, withParameters body: Object) -> Object {
        WhispCall("PUT", "triggers", name, body).wait()
    }

    static func createTrigger(triggerNamed name: String, withParameters body: Object) async throws -> Data {
        try await WhispCall("PUT", "triggers", name, body).send()
    }

    static func createRule(ruleNamed name: String, withTrigger trigger: String, andAction action: String) -> Object {
        WhispCall("PUT", "rules", name, ["trigger": trigger, "action": action]).wait()
    }

    static func createRule(ruleNamed name: String, withTrigger trigger: String, andAction action: String) async throws -> Data {
        try await WhispCall("PUT", "rules", name, ["trigger": trigger, "action": action]).send()
    }

    static func decodeWhiskResponse(data: Data) -> Object {
        // Firing a trigger without rules has no response body.
        if data.isEmpty {
            return [:]
        }
        return (try? JSONSerialization.jsonObject(with: data)) as? Object ?? ["error": "The response is not a JSON object."]
    }
}

private struct WhispCall {
    struct InvalidCall: LocalizedError {
        let errorDescription: String?
    }

    /// A semaphore orders its write and its read.
    final class Outcome: @unchecked Sendable {
        var response: Whisk.Object = [:]
    }

    let method: String
    let path: String
    let body: Whisk.Object

    init(_ method: String, _ collection: String, _ name: String, _ body: Whisk.Object, query: String = "") {
        let qualified = name.hasPrefix("/") ? name : "/_/\(name)"
        var parts = qualified.split(separator: "/").compactMap { $0.addingPercentEncoding(withAllowedCharacters: .urlPathAllowed) }
        parts.insert(collection, at: min(1, parts.count))
        self.method = method
        self.path = "/api/v1/namespaces/\(parts.joined(separator: "/"))\(query)"
        self.body = body
    }

    func send() async throws -> Data {
        try await withCheckedThrowingContinuation { continuation in start { continuation.resume(with: $0) } }
    }

    func wait() -> Whisk.Object {
        let outcome = Outcome()
        let finished = DispatchSemaphore(value: 0)
        start { result in
            switch result {
            case .success(let data): outcome.response = Whisk.decodeWhiskResponse(data: data)
            case .failure(let error): outcome.response = ["error": error.localizedDescription]
            }
            finished.signal()
        }
        finished.wait()
        return outcome.response
    }

    private func start(_ finish: @escaping @Sendable (Swift.Result<Data, Swift.Error>) -> Void) {
        do {
            let task = URLSession.shared.dataTask(with: try request()) { data, _, error in
                finish(error.map { .failure($0) } ?? .success(data ?? Data()))
            }
            task.resume()
        } catch {
            finish(.failure(error))
        }
    }

    private func request() throws -> URLRequest {
        guard let key = Whisk.apiKey else {
            throw InvalidCall(errorDescription: "The action has no API key. Set its annotation provide-api-key to true.")
        }
        guard let host = Whisk.baseUrl, let url = URL(string: host + path) else {
            throw InvalidCall(errorDescription: "Whisk.baseUrl is not a URL.")
        }
        guard JSONSerialization.isValidJSONObject(body) else {
            throw InvalidCall(errorDescription: "The parameters are not valid JSON.")
        }
        var request = URLRequest(url: url)
        request.httpMethod = method
        request.httpBody = try JSONSerialization.data(withJSONObject: body)
        request.setValue("application/json", forHTTPHeaderField: "Content-Type")
        request.setValue("Basic \(Data(key.utf8).base64EncodedString())", forHTTPHeaderField: "Authorization")
        return request
    }
}
